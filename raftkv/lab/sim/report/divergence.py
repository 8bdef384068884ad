"""Finds the first index at which a member's state machine differed from a replay of the committed log."""

from collections.abc import Iterator
from typing import NamedTuple

from raftkv.lab.invariants.ledger import Ledger
from raftkv.lab.sim.checks.final import Replay
from raftkv.lab.sim.world.loop import SimLoop
from raftkv.lab.sim.world.members import Member
from raftkv.raft import Entry, Snapshot
from raftkv.server.node.node import Node
from raftkv.server.state.machine import Machine
from raftkv.server.state.sections import digest_of

STRIDE = 40
"""Entries between two samples of a member, outside the range that is examined closely."""

STARTED, INSTALLED, APPLIED = "started", "installed", "applied"


class Sample(NamedTuple):
    """The digests of a member's sections at an index. ``previous`` is the index of its sample before."""

    at: float
    member: str
    term: int
    applied: int
    previous: int
    how: str
    digests: dict[str, bytes]


class StateProbe:
    """Samples each member's state after a start, after an install, and regularly.

    A digest is expensive, so only batches that end in ``closely`` are all sampled.
    """

    def __init__(self, closely: range = range(0)) -> None:
        self.samples: list[Sample] = []
        self._closely = closely

    def watch(self, loop: SimLoop, member: Member) -> None:
        """Sample a member that has just started, from now on."""
        if (node := member.node) is None or member.wiped:
            return
        on_applied, previous = node.on_applied, node.applied_index
        self._sample(loop.now, member, node, previous, STARTED)

        def sampling(applied: Snapshot) -> None:
            nonlocal previous
            is_installed = node.status().log.first_index == applied.index + 1
            if is_installed or applied.index in self._closely or applied.index >= previous + STRIDE:
                self._sample(loop.now, member, node, previous, INSTALLED if is_installed else APPLIED)
                previous = applied.index
            on_applied(applied)

        node.on_applied = sampling  # type: ignore[method-assign]

    def finish(self, loop: SimLoop, member: Member) -> None:
        """Sample a member at the end of the run."""
        earlier = [one.applied for one in self.samples if one.member == member.name]
        if (
            member.node is not None
            and earlier
            and member.node.status().commit_index == member.node.applied_index
        ):
            self._sample(loop.now, member, member.node, earlier[-1], APPLIED)

    def _sample(self, now: float, member: Member, node: Node, previous: int, how: str) -> None:
        digests = _digests(node.machine)
        self.samples.append(Sample(now, member.name, node.term, node.applied_index, previous, how, digests))

    def first_wrong(self, ledger: Ledger) -> tuple[Sample, list[str]] | None:
        """Return the earliest sample that differs from the replayed log, and the sections that differ."""
        wanted = {one.applied for one in self.samples}
        expected = {entry.index: _digests(one) for entry, one in replayed(ledger) if entry.index in wanted}
        for sample in self.samples:
            right = expected.get(sample.applied, sample.digests)
            if wrong := [name for name, digest in sample.digests.items() if right[name] != digest]:
                return sample, wrong
        return None


def replayed(ledger: Ledger) -> Iterator[tuple[Entry, Machine]]:
    """Yield each committed entry, and the reference state machine just after it."""
    entries: list[Entry] = []
    replay = Replay(entries, ledger.configuration_at)
    for entry in ledger.committed[:]:
        entries.append(entry)
        replay.run()
        yield entry, replay.machine


def _digests(machine: Machine) -> dict[str, bytes]:
    return {section.name: digest_of([section]) for section in machine.sections()}
