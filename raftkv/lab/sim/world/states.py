"""The states in which a member has left something half done. Triggers, steering and reports all read them."""

from collections.abc import Callable
from typing import NamedTuple

from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.members import SNAPSHOTS, Member, Startup
from raftkv.lab.sim.world.probe import Probe
from raftkv.lab.sim.world.world import World
from raftkv.raft import Entry, EntryKind, Role
from raftkv.server.state.cluster_version import WITH_NAMED_VOTERS
from raftkv.server.state.commands import cluster_record_in
from raftkv.server.storage.snapshots import DRAFT_SUFFIX


class MemberState(NamedTuple):
    """A state's description, in which "it" is the member, and its test."""

    text: str
    holds: Callable[[Probe], object]


def _is_founding(probe: Probe) -> bool:
    return probe.node.machine.level.number < WITH_NAMED_VOTERS and probe.member.starts == 1


def _is_record(entry: Entry) -> bool:
    if entry.kind == EntryKind.COMMAND:
        return cluster_record_in(entry.data) is not None
    return entry.kind == EntryKind.CONFIGURATION


def _has_unapplied_record(probe: Probe) -> bool:
    log = probe.node.status().log
    first = max(probe.index + 1, log.first_index)
    return first <= log.last_index and any(map(_is_record, log.slice(first, log.last_index)))


def _has_open_seat(probe: Probe) -> bool:
    machine, voters = probe.node.machine, probe.node.status().configuration.voters
    return machine.level.number >= WITH_NAMED_VOTERS and not all(map(machine.storage_ids.of, voters))


def _has_uncommitted_entries(probe: Probe) -> bool:
    status = probe.node.status()
    return status.commit_index < status.log.last_index


def _is_dumping(probe: Probe) -> bool:
    return any(path.startswith(SNAPSHOTS) and path.endswith(DRAFT_SUFFIX) for path in probe.member.disk.names)


def _is_out_of_space(probe: Probe) -> bool:
    return probe.has_queued_writes and not probe.node.wal.has_space


STATES = {
    "founding": MemberState("it is new, and has not applied the founders' storage ids", _is_founding),
    "half-applied": MemberState("it has applied a part of an entry", lambda probe: probe.half_applied),
    "record-unapplied": MemberState(
        "its log has a membership change, storage id or level that it has not applied", _has_unapplied_record
    ),
    "open-seat": MemberState("it knows a voter whose storage id it has not applied", _has_open_seat),
    "snapshot-in-transit": MemberState(
        "it is fetching a snapshot", lambda probe: probe.node.installer.fetcher.is_fetching
    ),
    "at-barrier": MemberState("its reads wait for a read index", lambda probe: probe.has_reads_at_barrier),
    "unsynced": MemberState("its WAL is writing a batch", lambda probe: probe.is_saving),
    "out-of-space": MemberState("its entries wait for space in the WAL", _is_out_of_space),
    "dumping": MemberState("it is writing a snapshot", _is_dumping),
    "uncommitted": MemberState("its log ends in uncommitted entries", _has_uncommitted_entries),
    "handing-over": MemberState(
        "it is transferring its leadership", lambda probe: probe.node.status().transferee
    ),
    "expiry-pending": MemberState(
        "it has decided to expire a lease that still exists", lambda probe: probe.has_expired_leases
    ),
    "candidate": MemberState("it waits for votes", lambda probe: probe.node.status().role is Role.CANDIDATE),
}
"""The states by their name in scenarios."""


class MemberStates(Listener):
    """Tells the states of a world's members. Get it with ``World.get``, before a member starts."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._probes: dict[int, Probe] = {}
        world.subscribe(self)

    def recovered(self, member: Member, startup: Startup) -> None:
        self._probes[member.number] = Probe(self._world, member)

    def probe_of(self, member: int) -> Probe | None:
        """Return the probe of a member, or None if it is not running."""
        probe = self._probes.get(member)
        return probe if probe is not None and probe.incarnation.alive else None

    def is_in(self, member: int, state: str) -> bool:
        """Return whether a member is running and in a state."""
        probe = self.probe_of(member)
        return probe is not None and bool(STATES[state].holds(probe))

    def of(self, member: int) -> list[str]:
        """Return all states that a member is in."""
        return [state for state in STATES if self.is_in(member, state)]
