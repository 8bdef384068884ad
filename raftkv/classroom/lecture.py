"""Guided scenarios for a lecture: scripts that run on the real core, with one sentence of narration per step.

Each step is a pair of commands (see ``raftkv.lab.rafttest.script``, separated by ";") and narration.
"""

from typing import NamedTuple

from raftkv.lab.rafttest.script import Story
from raftkv.lab.sim.report.script_timeline import ScriptTimeline
from raftkv.viewer import Document


class Lecture(NamedTuple):
    """A guided scenario on ``size`` members. ``source`` is its place in the paper and the thesis."""

    title: str
    source: str
    size: int
    steps: tuple[tuple[str, str], ...]


_ELECTION = (
    ("", "Five followers start in term 1 without a leader, and each runs an election timer."),
    (
        "tick n1 5; tick n3 2; tick all 11",
        "No heartbeat arrives, so the timers run down, and n1's has the least time left.",
    ),
    (
        "timeout n1",
        "n1 times out and sends pre-votes, to check that it could win before it starts a new term.",
    ),
    ("deliver", "The others have no leader and no newer log, so they reply that they would vote for n1."),
    ("deliver", "n1 becomes a candidate: it starts term 2, votes for itself and sends RequestVote."),
    ("deliver", "Each follower moves to term 2, gives n1 its only vote of that term, and resets its timer."),
    ("deliver", "Three votes of five make n1 the leader, and it appends a no-op entry of its own term."),
    ("deliver", "The followers append the entry, which is not committed yet."),
    ("deliver", "The replies raise matchIndex, and n1 commits the entry once a majority has it."),
    (
        "tick all 1; stabilize",
        "The followers learn the commit index, and from now on heartbeats keep resetting their timers.",
    ),
)

_SPLIT_VOTE = (
    ("", "Four members have no leader, and a candidate needs three votes."),
    (
        "tick all 15; timeout n1; timeout n2",
        "n1 and n2 time out at almost the same moment, and both send pre-votes.",
    ),
    ("deliver 2", "Both pre-votes succeed, so both become candidates in term 2 and vote for themselves."),
    ("deliver n1->n3; deliver n2->n4", "n3 hears from n1 first and n4 from n2, and each grants its vote."),
    (
        "deliver n2->n3; deliver n1->n4; deliver n1->n2; deliver n2->n1",
        "The remaining requests are refused, because a member votes only once per term.",
    ),
    ("deliver", "Each candidate has two votes of four, so both give up and term 2 has no leader."),
    (
        "tick n1 7; tick all 11; timeout n1",
        "Election timeouts are random, so a second tie is unlikely: this time n1 is well ahead.",
    ),
    ("deliver 2", "n1 starts term 3 as the only candidate."),
    (
        "stabilize",
        "n1 wins term 3 and commits its first entry, so the split vote cost only one more timeout.",
    ),
)

_LOG_REPAIR = (
    (
        "set n1 1 1 1 4 4 5 5 6 6 6 term 7; set n2 1 1 1 4 4 5 5 6 6 term 7; set n3 1 1 1 4 term 7;"
        "set n4 1 1 1 4 4 5 5 6 6 6 6 term 7; set n5 1 1 1 4 4 5 5 6 6 6 7 7 term 7;"
        "set n6 1 1 1 4 4 4 4 term 7; set n7 1 1 1 2 2 2 3 3 3 3 3 term 7",
        "These are the logs of Figure 7: compared with n1, the others lack entries, have extra "
        "ones, or both.",
    ),
    (
        "timeout n1; deliver 3",
        "n1 campaigns for term 8, and only n4 and n5 refuse, because their logs are more up to date.",
    ),
    (
        "deliver",
        "n1 wins, sets every nextIndex to 11, and sends a no-op entry that must follow entry 10 of term 6.",
    ),
    (
        "deliver",
        "n4 and n5 have that entry 10, so they replace their extra entries, while the other four refuse.",
    ),
    (
        "deliver",
        "Each refusal hints where the logs may agree, so n1 moves nextIndex back and sends from there.",
    ),
    ("deliver n1->n2 all; deliver n1->n3 all", "n2 and n3 were only missing entries, and append them."),
    (
        "deliver n1->n6 all; deliver n1->n7 all",
        "n6 and n7 delete their conflicting entries, which were never committed, and take the leader's.",
    ),
    (
        "stabilize; tick n1 1; stabilize",
        "All logs now match and are committed, and the leader never changed an entry of its own.",
    ),
)

_FIGURE_8 = (
    ("timeout n1; stabilize", "n1 leads term 2, and all five logs agree up to index 2."),
    # The entry is too large to share an AppendEntries with the next one, which lets step (c) separate them.
    ("propose n1 x*1100000; deliver n1->n2; drop n1", "(a) n1 appends entry 3 and replicates it to n2 only."),
    (
        "crash n1; partition n2 | n3 n4 n5; tick n3 n4 10; timeout n5; deliver 4",
        "(b) n1 crashes, and n5 wins term 3 with the votes of n3 and n4 and appends a different entry 3.",
    ),
    ("crash n5; drop n5; heal; restart n1", "n5 crashes before it replicates that entry, and n1 restarts."),
    ("tick n2 10; timeout n1; deliver 2; timeout n1; deliver 4", "(c) n1 wins term 4 and appends entry 4."),
    (
        "drop n1->n2 all; deliver n1->n3 all; deliver n1->n4 all; deliver n3->n1 all; deliver n4->n1 all;"
        "deliver n1->n3 2; deliver n1->n4 2; deliver n3->n1; deliver n4->n1",
        "Entry 3 of term 2 is now on four of five members, but n1 does not commit it, because it "
        "is from an older term.",
    ),
    ("crash n1; drop n1; restart n5", "(d) n1 crashes before entry 4 reaches anyone, and n5 restarts."),
    (
        "tick n3 n4 10; timeout n5; deliver 2; timeout n5; deliver 4",
        "n5 wins term 5, because its last entry has term 3 and the voters' last entries have term 2.",
    ),
    (
        "stabilize",
        "n5 overwrites entry 3 on a majority, so committing it by counting replicas would have "
        "lost a committed entry.",
    ),
    (
        "restart n1; tick n5 1; stabilize",
        "n1 is repaired too: had its entry 4 reached a majority, as in the paper's (e), n5 could "
        "not have won.",
    ),
)

_PARTITIONED_LEADER = (
    (
        "timeout n1; stabilize; propose n1 x=1; stabilize",
        "n1 leads term 2, and x=1 is committed on all five members.",
    ),
    ("partition n1 n2 | n3 n4 n5", "A partition leaves n1 and n2 in the minority."),
    (
        "propose n1 x=2; stabilize",
        "n1 still accepts x=2 and replicates it to n2, but two of five cannot commit it.",
    ),
    ("tick n3 n5 12; timeout n4", "The majority hears no heartbeats, and n4 times out first."),
    ("stabilize", "n4 wins term 3, so there are two leaders, but in different terms."),
    (
        "propose n4 x=3; deliver 2",
        "n4 commits x=3 with three of five members, while x=2 stays uncommitted in the minority.",
    ),
    (
        "stabilize; heal; tick n1 1; stabilize",
        "The partition heals, and n1 steps down as soon as a reply shows it term 3.",
    ),
    (
        "tick n4 1; stabilize",
        "n4 overwrites x=2, which was never acknowledged to its client, and all logs agree again.",
    ),
)

LECTURES = {
    "election": Lecture("Leader election", "paper §5.2, thesis §3.4", 5, _ELECTION),
    "split-vote": Lecture("A split vote", "paper §5.2, thesis §3.4", 4, _SPLIT_VOTE),
    "log-repair": Lecture("Log repair", "paper Figure 7, thesis §3.5", 7, _LOG_REPAIR),
    "figure-8": Lecture(
        "Committing entries from earlier terms", "paper Figure 8, thesis §3.6.2", 5, _FIGURE_8
    ),
    "partitioned-leader": Lecture("A partitioned leader", "paper §5.3, thesis §3.5", 5, _PARTITIONED_LEADER),
}


def record_lecture(lecture: Lecture) -> Document:
    """Run a scenario, checking every invariant, and return it as a document for ``raftkv.viewer``."""
    story = Story(silent=True)
    story.run(f"cluster {lecture.size}")
    timeline = ScriptTimeline(story.group)
    for commands, narration in lecture.steps:
        for command in filter(None, commands.split(";")):
            with timeline.command():
                story.run(command)
        timeline.end_chapter(narration)
    return timeline.document(lecture.title, [["source", lecture.source]], None)
