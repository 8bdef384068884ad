"""Playback of the core-only schedules of a campaign, which a correct core passes whatever they contain.

A command that is not possible is skipped, and so is one that would break an assumption of the core, such as
moving a single clock under lease reads. That makes it safe to shrink a schedule by deleting lines. Here
``limit`` can also lower the constants of ``raftkv.raft`` that ``LIMITS`` names.
"""

from collections.abc import Callable, Sequence
from typing import Any

from raftkv.lab.invariants.rules import Observer
from raftkv.lab.invariants.twists import rules_of
from raftkv.lab.rafttest.cluster import CoreMaker, Impossible, parts_of
from raftkv.lab.rafttest.schedules import Schedule
from raftkv.lab.rafttest.script import ATTRIBUTES, Setup, link, member
from raftkv.raft import Consensus, Entry, HardState, Part

LIMITS = {
    "append-entries": (1, 1, 2, 5),
    "append-bytes": (1, 5, 10),
    "in-flight-appends": (1, 2, 3),
    "apply-entries": (1, 2),
    "forward-entries": (1, 2),
    "forward-bytes": (1, 5),
    "uncommitted-bytes": (5, 20),
}
"""The limits that ``limit`` can lower, with the values that generated schedules choose from."""

REQUIRED_PART = {
    "stand": Part.TRANSFER,
    "transfer": Part.TRANSFER,
    "change": Part.MEMBERSHIP,
    "start": Part.MEMBERSHIP,
    "snapshot": Part.SNAPSHOTS,
    "failed": Part.SNAPSHOTS,
    "restarted": Part.PEER_RESTARTS,
    "read": Part.READ_INDEX,
}
"""The optional part of a core that a command needs."""

BREAK_LEASES = ("tick", "timeout", "stand")
"""The commands that let one member run ahead of the others, which a leader lease assumes cannot happen."""


class Playback(Schedule):
    """Executes commands on the cluster that ``first``, a ``cluster`` command, creates.

    ``commands`` lists those that were executed. ``set_constant(name, value)`` lowers a limit that is a module
    constant; the caller restores it afterwards.
    """

    def __init__(self, first: str, make: CoreMaker, set_constant: Callable[[str, str], object]) -> None:
        self._make_core, self._set_constant = make, set_constant
        setup = Setup.parse(first)
        parts = parts_of(make)
        super().__init__(
            setup.size,
            slow_disks=setup.slow_disks,
            make=self._make_with_all_options,
            seed=setup.seed,
            lease_reads=setup.lease_reads and Part.LEASE_READS in parts,
            parts=parts,
            observer=lambda: Observer(rules_of(make)),
        )
        self.verbs["limit"] = self._limit
        # A member may have a reason not to campaign; ``settle`` checks liveness.
        self.verbs["timeout"] = lambda words: self.group.tick_until_timeout(member(words[0]))

    def _make_with_all_options(
        self, node_id: int, entries: Sequence[Entry], hard_state: HardState, /, **options: Any
    ) -> Consensus:
        options = {"snapshot": None, "lease_reads": False, **options}
        return self._make_core(node_id, entries, hard_state, **options)

    def _limit(self, words: list[str]) -> None:
        """Execute ``limit NAME VALUE``. A limit is either an attribute of each core or a module constant."""
        limit, value = words
        if limit in ATTRIBUTES:
            self.group.limit(ATTRIBUTES[limit], int(value))
        else:
            self._set_constant(limit, value)

    def do(self, command: str) -> None:
        """Execute a command and record it, or skip it if it is not possible now."""
        verb, *words = command.split()
        if self._is_allowed(verb, words):
            try:
                super().do(command)
            except Impossible:
                self.commands.pop()  # ``do`` has recorded it already

    def _is_allowed(self, verb: str, words: list[str]) -> bool:
        """Return whether the core has the features for a command, and the command keeps its assumptions.

        For example, no command may move one clock alone under lease reads, or make a paused member act.
        """
        if verb in REQUIRED_PART and REQUIRED_PART[verb] not in self.parts:
            return False
        if self.lease_reads and verb in BREAK_LEASES:
            return False
        if words[:1] in (["around"], ["among"]):  # as in "settle around 4"
            return self.parts >= {Part.PRE_VOTE, Part.CHECK_QUORUM}
        if verb == "stand" and (node := member(words[0])) in self.awake():  # it sends itself a TimeoutNow
            # A removed member would answer its own TimeoutNow with RemovedNotice.
            return node not in self.configuration(node).removed
        return not self.paused or self.paused.isdisjoint(self._acting_members(verb, words))

    def _acting_members(self, verb: str, words: list[str]) -> Sequence[int]:
        """Return the members that must not be paused for a command."""
        if verb == "deliver" and words:
            _, target = link(words[0])
            return [target]
        if verb in ("deliver", "stabilize"):
            return list(self.group.members)
        if verb == "release":
            return [self.group.held[words[0]].target] if words[0] in self.group.held else []
        if verb in ("resume", "partition", "cut", "drop", "duplicate"):
            return []
        names_member = bool(words) and words[0].startswith("n")
        return [member(words[0])] if names_member else []
