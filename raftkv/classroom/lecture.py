"""Guided scenarios for a lecture: scripts that run on the real core, with one sentence of narration per step.

Each step is a pair of commands (see ``raftkv.lab.rafttest.script``, separated by ";") and narration.
"""

from collections.abc import Mapping
from typing import NamedTuple

from raftkv.lab.rafttest.cluster import CoreMaker
from raftkv.lab.rafttest.script import Interpreter
from raftkv.lab.sim.report.script_timeline import ScriptTimeline
from raftkv.raft import make_core
from raftkv.raft.figure2 import Figure2
from raftkv.viewer import Document

CORES: dict[str, CoreMaker] = {"raftkv": make_core, "paper": Figure2}
"""The cores that a scenario can run on: raftkv's own, and the one that has only Figure 2 of the paper."""


class Lecture(NamedTuple):
    """A guided scenario on ``size`` members. ``source`` is its place in the paper and the thesis.

    ``core`` is a key of ``CORES``. ``labels`` are the paper's names for members.
    """

    title: str
    source: str
    size: int
    steps: tuple[tuple[str, str], ...]
    core: str = "raftkv"
    labels: Mapping[str, str] = {}

    @property
    def commands(self) -> list[list[str]]:
        """The commands of each step."""
        return [[one.strip() for one in commands.split(";") if one] for commands, _ in self.steps]


_WRITE = (
    (
        "",
        "Three servers keep the same log, so that the data outlives any one of them. "
        "Its first entry, config, lists the servers.",
    ),
    (
        "timeout n1; stabilize; tick n1 1; stabilize",
        "n1 is elected as the leader, which takes all writes. It begins with an empty entry, the no-op.",
    ),
    ("propose n1 x=1", "A client writes x=1. The leader adds it to its log, and sends it to the others."),
    ("deliver n1->n2", "n2 stores the entry and replies. The client is still waiting."),
    (
        "deliver n2->n1",
        "The leader's new entry is on two of three servers, a majority. So it commits x=1, and answers OK.",
    ),
    ("stabilize", "n3 was slow, and nobody had to wait for it. Now it has the entry too."),
    ("tick n1 1; stabilize", "The leader's next message tells the others that x=1 is committed."),
    ("crash n1; timeout n2; stabilize", "n1 crashes, and n2 is elected in its place. x=1 is still there."),
)

_ELECTION = (
    ("", "Five followers start in term 1 without a leader, and each runs an election timer."),
    (
        "tick n1 5; tick n3 2; tick all 11",
        "No leader sends its regular heartbeat, so the timers run down, and n1's has the least time left.",
    ),
    (
        "timeout n1",
        "n1 times out and becomes a candidate: it starts term 2, votes for itself and sends RequestVote.",
    ),
    ("deliver", "Each follower moves to term 2, gives n1 its only vote of that term, and resets its timer."),
    ("deliver n2->n1", "n2's vote arrives, but two votes of five are not a majority."),
    ("deliver n3->n1", "The third vote makes n1 the leader, and it appends an empty entry, called a no-op."),
    ("deliver", "The followers append the entry, which is not committed yet."),
    ("deliver", "The dots (matchIndex) mark the confirmed copies. They are a majority, so n1 commits."),
    (
        "tick all 1; stabilize",
        "The followers learn that the entry is committed. From now on, heartbeats keep their timers full.",
    ),
)

_SPLIT_VOTE = (
    ("", "Four members have no leader, and a candidate needs three votes."),
    (
        "tick all 15; timeout n1; timeout n2",
        "n1 and n2 time out at almost the same moment, and both become candidates in term 2.",
    ),
    ("deliver n1->n3; deliver n2->n4", "n3 hears from n1 first and n4 from n2, and each grants its vote."),
    (
        "deliver n2->n3; deliver n1->n4; deliver n1->n2; deliver n2->n1",
        "The remaining requests are refused, because a member votes only once per term.",
    ),
    ("deliver", "Each candidate has two votes of four, so neither can win, and both wait for their timers."),
    (
        "tick n1 7; tick all 11",
        "Election timeouts are random, so a second tie is unlikely: this time n1 is well ahead.",
    ),
    ("timeout n1", "n1 times out again and starts term 3, while term 2 ends without a leader."),
    ("deliver", "The higher term makes n2 a follower, and all three vote for n1."),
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
        "These are the logs of Figure 7: compared with n1, the members (a) to (f) lack entries, have "
        "extra ones, or both.",
    ),
    (
        "timeout n1; deliver 3",
        "n1 campaigns for term 8, and only (c) and (d) refuse, because their logs are more up to date.",
    ),
    (
        "deliver",
        "n1 wins, sets every nextIndex to 11, and sends a no-op entry that must follow entry 10 of term 6.",
    ),
    (
        "deliver",
        "(c) and (d) have that entry 10, so they replace their extra entries, while the other four refuse.",
    ),
    (
        "deliver",
        "Each refusal hints where the logs may agree, so n1 moves nextIndex back and sends from there.",
    ),
    ("deliver n1->n2 all; deliver n1->n3 all", "(a) and (b) were only missing entries, and append them."),
    (
        "deliver n1->n6 all; deliver n1->n7 all",
        "(e) and (f) delete their conflicting entries, which were never committed, and take the leader's.",
    ),
    (
        "stabilize; tick n1 1; stabilize",
        "All logs now match and are committed, and the leader never changed an entry of its own.",
    ),
)

# These commands have the same effect on any core, so that a student's answer can run them in the playground.
_FIGURE_8_UP_TO_C = (
    (
        "limit append-entries 1; campaign n1; stabilize; tick n1 1; stabilize",
        "n1 leads term 2, and all five logs agree up to index 2.",
    ),
    ("propose n1 x=1; deliver n1->n2; drop n1", "(a) n1 appends entry 3 and replicates it to n2 only."),
    (
        "crash n1; partition n2 | n3 n4 n5",
        "n1 crashes, and n2 is cut off for a while, so nobody else hears of entry 3.",
    ),
    (
        "campaign n5; deliver 2",
        "(b) n5 wins term 3 with the votes of n3 and n4, and appends a different entry 3.",
    ),
    (
        "crash n5; drop n5; heal; restart n1",
        "n5 crashes before it replicates that entry, n2's links heal, and n1 restarts.",
    ),
    ("campaign n1; drop n1; campaign n1; deliver 2", "(c) n1 wins term 4 and appends entry 4."),
    (
        "drop n1->n4 all; shorten n1->n2; deliver n1->n2 all; deliver n1->n3 all; deliver n2->n1 all;"
        "deliver n3->n1 all; shorten n1->n3; deliver n1->n3 all; deliver n3->n1 all",
        "Entry 3 of term 2 is now on three of five members, but n1 does not commit it, because it "
        "is from an older term.",
    ),
)

# The overwritten entry has index 3, not the paper's 2: a configuration and a no-op precede it.
_FIGURE_8 = (
    *_FIGURE_8_UP_TO_C,
    ("crash n1; drop n1; restart n5", "(d) n1 crashes before entry 4 reaches anyone, and n5 restarts."),
    (
        "campaign n5; drop n5; campaign n5; deliver 2",
        "n5 wins term 5, because its last entry has term 3 and the voters' last entries have term 2.",
    ),
    (
        "sync n5",
        "n5 overwrites entry 3 on a majority, so committing it by counting replicas would have "
        "lost a committed entry.",
    ),
    (
        "restart n1; sync n5",
        "n1 is repaired too. The scenario figure-8e shows the other ending, the paper's (e).",
    ),
)

_FIGURE_8E = (
    (
        ";".join(commands for commands, _ in _FIGURE_8_UP_TO_C),
        "This is (c) of Figure 8: entry 3 of term 2 is on three members, and n5 has another entry 3.",
    ),
    (
        "sync n1",
        "(e) This time entry 4, of n1's own term, reaches a majority. That commits it, and entry 3 with it.",
    ),
    ("crash n1; restart n5", "n1 crashes and n5 restarts, as in (d)."),
    (
        "campaign n5; drop n5; campaign n5; deliver",
        "n5 cannot win: its last entry has term 3, and the others now have one of term 4, so they refuse.",
    ),
    (
        "deliver; campaign n3; deliver 2; sync n3",
        "Only a member with entries 3 and 4 can win. n3 does, and overwrites n5's entry instead.",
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

_STALE_READ = (
    (
        "timeout n1; stabilize; propose n1 x=1; stabilize",
        "n1 leads term 2, and x=1 is committed on all three members.",
    ),
    (
        "partition n1 | n2 n3; tick n3 12; timeout n2; stabilize",
        "n1 is cut off, and does not know that n2 has won term 3.",
    ),
    ("propose n2 x=2; stabilize", "n2 commits x=2, and acknowledges the write to its client."),
    (
        "read n1",
        "A client reads x at n1. If n1 answered from its own state, it would return x=1: a stale read.",
    ),
    (
        "tick n1 2",
        "So n1 first asks a majority to confirm that it still leads. No reply comes, and the read waits.",
    ),
    ("read n2", "The same read at n2 also starts a round of heartbeats."),
    ("deliver 2", "n3's reply makes a majority, so no newer leader exists, and n2 returns x=2."),
    (
        "heal; tick n1 1; deliver 2; tick n2 1; stabilize",
        "The partition heals. n1 steps down without having served its read, and learns x=2.",
    ),
)

_SNAPSHOT = (
    ("timeout n1; stabilize; crash n3", "n1 leads term 2, and n3 crashes with two entries in its log."),
    (
        "propose n1 x=1; propose n1 y=1; propose n1 x=2; stabilize",
        "The other two are a majority, and commit three writes.",
    ),
    (
        "snapshot n1",
        "n1 saves its state, x=2 and y=1, as a snapshot, and discards the entries that it covers (S).",
    ),
    ("propose n1 y=2; stabilize", "New entries follow the snapshot. n2 decides for itself when to take one."),
    (
        "restart n3; tick n1 1; deliver 4",
        "n3 restarts and needs entry 3, which n1 no longer has, so n1 sends InstallSnapshot.",
    ),
    ("deliver", "n3 replaces its state and its log with the snapshot."),
    ("stabilize", "The entry after the snapshot reaches n3 by AppendEntries, as usual."),
)

_MEMBERSHIP = (
    (
        "timeout n1; stabilize; propose n1 x=1; stabilize",
        "Three voters have committed x=1. The configuration is an entry in the log, at index 1.",
    ),
    ("start n4", "n4 starts with an empty log, and is not a member yet."),
    (
        "change n1 add-learner n4; stabilize; tick n1 1; stabilize",
        "n1 adds n4 as a learner, which receives the log but does not count toward a majority.",
    ),
    (
        "change n1 promote n4",
        "n4 has caught up, so n1 promotes it. The entry takes effect at once: a majority is now three.",
    ),
    ("deliver n1->n2; deliver n2->n1", "Two copies were enough before, but no longer commit the entry."),
    ("stabilize", "The third copy commits it. Only now may the next change begin."),
    (
        "change n1 remove n1; deliver 2",
        "n1 removes itself. It leads until the other three have committed that, and then steps down.",
    ),
    ("stabilize", "n1 hands over to n2, which wins term 3 among the remaining voters."),
)

_FIGURE_7_LABELS = {f"n{number}": f"({letter})" for number, letter in enumerate("abcdef", 2)}

LECTURES = {
    "write": Lecture("An ordinary write", "paper §5.3, thesis §3.5", 3, _WRITE, "paper"),
    "election": Lecture("Leader election", "paper §5.2, thesis §3.4", 5, _ELECTION, "paper"),
    "split-vote": Lecture("A split vote", "paper §5.2, thesis §3.4", 4, _SPLIT_VOTE, "paper"),
    "log-repair": Lecture(
        "Log repair", "paper Figure 7, thesis §3.5", 7, _LOG_REPAIR, labels=_FIGURE_7_LABELS
    ),
    "partitioned-leader": Lecture("A partitioned leader", "paper §5.3, thesis §3.5", 5, _PARTITIONED_LEADER),
    "figure-8": Lecture(
        "Committing entries from earlier terms", "paper Figure 8, thesis §3.6.2", 5, _FIGURE_8, "paper"
    ),
    "figure-8e": Lecture(
        "Figure 8, the safe ending", "paper Figure 8 (e), thesis §3.6.2", 5, _FIGURE_8E, "paper"
    ),
    "stale-read": Lecture("Avoiding a stale read", "paper §8, thesis §6.4", 3, _STALE_READ),
    "snapshot": Lecture("Catching up from a snapshot", "paper §7, thesis §5.1", 3, _SNAPSHOT),
    "membership": Lecture("Replacing a member", "thesis §4.1 and §4.2", 3, _MEMBERSHIP),
}


def record_lecture(lecture: Lecture) -> Document:
    """Run a scenario, checking every invariant, and return it as a document for ``raftkv.viewer``."""
    interpreter = Interpreter(CORES[lecture.core], silent=True)
    interpreter.run(f"cluster {lecture.size}")
    timeline = ScriptTimeline(interpreter.group)
    for commands, (_, narration) in zip(lecture.commands, lecture.steps, strict=True):
        for command in commands:
            with timeline.command():
                interpreter.run(command)
        timeline.end_chapter(narration)
    document = timeline.document(lecture.title, [["source", lecture.source]], None)
    return document | {"labels": dict(lecture.labels)}
