"""Exercise 13: invariants. Run ``raftkv learn check 13`` to test it, ``raftkv learn hint 13`` for help."""

from raftkv.classroom.exercises.ex13_tester import Ledger, Step, rule


@rule
def commit_grows(step: Step, ledger: Ledger) -> str | None:
    """Return a short description of how this step violates the invariant, or None.

    ``step.before`` and ``step.after`` are the server's ``Status`` before and after one call; ``before`` is
    None when the server starts. ``step.sent`` holds the messages that it sent, and ``step.committed`` the
    entries that it applies now.

    ``ledger`` covers the whole cluster: ``ledger.votes[voter, term]`` is a vote, ``ledger.committed`` and
    ``ledger.newly_committed`` are committed entries, ``ledger.members[id].holds(entry)`` says whether an
    entry is on a server's disk, and ``ledger.read_floors[id, read]`` is the highest index that was committed
    when a read was requested.
    """
    raise NotImplementedError


SCENARIOS = """
# two of four votes are not a majority
cluster 4
stand n1
deliver n1->n2
deliver n2->n1
expect n1 candidate in term 2
"""
