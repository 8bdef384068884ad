"""The table of contents of the exercises."""

from typing import NamedTuple


class Outline(NamedTuple):
    """What a list shows of an exercise, without importing it. ``seam`` says what the student writes."""

    title: str
    seam: str
    minutes: int


OUTLINES = {
    "ex00_tape": Outline("Read a trace", "five answers, no code", 20),
    "ex01_clocks": Outline("Election timeout", "two methods of the core", 30),
    "ex02_vote": Outline("Granting votes", "two methods of the core", 40),
    "ex03_win": Outline("Counting votes", "two methods of the core", 40),
    "ex04_log": Outline("AppendEntries on the follower", "two methods of the core", 60),
    "ex05_catch_up": Outline("nextIndex and matchIndex", "two methods of the core", 60),
    "ex06_commit": Outline("Advancing commitIndex", "one method of the core", 30),
    "ex07_crash": Outline("Crash recovery", "recovery of a small log, one method of the core", 90),
    "ex08_reads": Outline(
        "ReadIndex and client sessions", "three methods of the core, one of the state machine", 90
    ),
    "ex09_snapshot": Outline("Snapshots", "a crash-safe save, two methods of the core", 90),
    "ex10_watch": Outline("Watch", "two methods of a watch hub", 60),
    "ex11_members": Outline("Membership changes", "three methods of the core", 90),
    "ex12_quiet": Outline("PreVote, CheckQuorum and transfer", "three methods of the core", 60),
    "ex13_tester": Outline("Invariants and scenarios", "invariants and test scenarios", 120),
    "ex14_cluster": Outline("A complete Raft core", "all of Figure 2", 480),
}
"""The exercises by the names of their packages, which begin with their numbers."""
