"""Step checks of storage: a member recovers what it stored, and never deletes a file that recovery needs.

The invariant ``restart_recovers`` compares the recovered term, vote and entries with the core's Writes. The
checks here add the rest of the WAL's state. ``ApplyCheck`` compares the restored state machine.
"""

# ruff: noqa: SLF001

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from raftkv.errors import NoSpace
from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.members import SNAPSHOTS, Member, Startup
from raftkv.lab.sim.world.world import World
from raftkv.raft import Write
from raftkv.server.storage.delta import Delta, LogState
from raftkv.server.storage.snapshots import DAMAGED_SUFFIX, snapshot_name

RECOVERED = "recovered log"
FILES = "needed file"


@dataclass(slots=True)
class _Stored:
    """The observed content of one member's WAL."""

    start: int  # the value of ``Member.starts`` when it was last opened
    durable: LogState
    failed_calls: set[str]  # of the disk since that start
    attempted: list[LogState] = field(default_factory=list)  # batches whose outcome is unknown
    segments: dict[int, str] = field(default_factory=dict)  # by index: the path that holds the entry
    committed: int = 0  # the highest index committed anywhere when the last batch was written
    given: int = 0  # the highest commit index that the WAL recovered or saved with a Write


class RecoveryCheck(Listener):
    """Follows every member's WAL across its restarts."""

    def __init__(self, world: World) -> None:
        self._stored: dict[int, _Stored] = {}
        self._world = world
        self._directories: set[tuple[int, str]] = set()  # by member; a simulated disk needs none
        world.subscribe(self)

    def disk_called(self, member: Member, action: str, path: str) -> None:
        if action == "make folder":
            self._directories.add((member.number, path))
        elif action == "create" and (member.number, path.rpartition("/")[0]) not in self._directories:
            self._world.fail(FILES, f"{member.name} creates {path} in a directory that it has not made")

    def disk_replaced(self, member: Member) -> None:
        self._stored.pop(member.number, None)

    def attach(self, probe: Probe, startup: Startup) -> None:
        """Check what a member has just recovered, and follow its WAL and its files from now on."""
        member, wal = probe.member, probe.node.wal
        stored = _Stored(member.starts, wal._state, member.disk.failed_calls, committed=probe.committed.end)
        if (earlier := self._stored.get(member.number)) is not None:
            _check_recovered(probe, earlier, startup)
            stored.segments = {} if earlier.attempted else earlier.segments
        self._stored[member.number] = stored
        _check_snapshot_files(probe, stored)
        _check_tail_erased(probe)
        stored.given = wal.hard_state.commit
        intercept(wal, "save", partial(_save, stored))
        intercept(wal, "_append", partial(_append, probe, stored))
        intercept(member.disk, "remove", partial(_remove, probe, stored))


def _check_recovered(probe: Probe, stored: _Stored, startup: Startup) -> None:
    member, recovered = probe.member, startup.recovered
    if recovered.boot <= stored.durable.boot:
        probe.fail(RECOVERED, f"started with boot number {recovered.boot} after boot {stored.durable.boot}")
    if recovered.hard_state.commit > stored.committed:
        commit = recovered.hard_state.commit
        probe.fail(RECOVERED, f"recovered commit index {commit}, but only {stored.committed} was committed")
    found = LogState(
        0, recovered.hard_state, recovered.base_index + len(recovered.entries), recovered.snapshots
    )
    missed_a_start = member.starts > stored.start + 1  # which may have dropped an unreadable snapshot
    if not any(
        (found.hard_state, found.last_index) == (one.hard_state, one.last_index)
        and found.snapshots == one.snapshots[: len(found.snapshots) if missed_a_start else None]
        for one in (stored.durable, *stored.attempted)
    ):
        probe.fail(RECOVERED, f"recovered {_described(found)}, but had stored {_described(stored.durable)}")
    newest = recovered.snapshots[-1].snapshot.index if recovered.snapshots else 0
    # After a read error, an earlier start may have set the file aside without updating the WAL yet.
    read_failed = missed_a_start or "read" in stored.failed_calls | member.disk.failed_calls
    if probe.applied != newest and not (member.corrupted or read_failed):
        probe.fail(RECOVERED, f"did not restore its newest snapshot, at index {newest}, from an intact disk")


def _check_tail_erased(probe: Probe) -> None:
    """Check that only zeros follow the last batch. Leftovers could later pass for corruption or for data."""
    segment = probe.node.wal._segment
    if rest := probe.member.disk.names[segment.path].live[segment.offset :].rstrip(b"\0"):
        probe.fail(
            RECOVERED, f"left {len(rest)} bytes of a torn write after the last batch of {segment.path}"
        )


def _described(state: LogState) -> str:
    term, vote, commit = state.hard_state
    snapshots = [ref.snapshot.index for ref in state.snapshots]
    log = f"last index {state.last_index}, snapshots {snapshots}"
    return f"term {term}, vote {vote}, commit index {commit}, {log}"


async def _save(
    stored: _Stored, save: Callable[..., Awaitable[None]], writes: Sequence[Write], *refs: Any
) -> None:
    before = stored.given
    stored.given = max([before, *(one.hard_state.commit for one in writes if one.hard_state)])
    try:
        await save(writes, *refs)
    except NoSpace:
        stored.given = before  # the commit index may refer to entries that were not written
        raise


async def _append(
    probe: Probe, stored: _Stored, append: Callable[[Delta], Awaitable[None]], delta: Delta
) -> None:
    state = delta.state
    stored.attempted.append(state)
    stored.committed = probe.committed.end
    if (commit := state.hard_state.commit) > stored.given:
        probe.fail(
            RECOVERED, f"stores commit index {commit}, but the highest in its Writes is {stored.given}"
        )
    await append(delta)
    before, stored.durable = stored.durable, state
    stored.attempted.clear()
    path = probe.node.wal._segment.path
    for index in range(state.last_index - delta.entries + 1, state.last_index + 1):
        stored.segments[index] = path
    if state.snapshots != before.snapshots:
        _check_snapshot_files(probe, stored)
    if (inode := probe.member.disk.durable_names.get(path)) is None or inode.pending:
        probe.fail(FILES, f"completed a write to {path}, which a power loss could still undo")


async def _remove(probe: Probe, stored: _Stored, remove: Callable[[str], Awaitable[None]], path: str) -> None:
    await remove(path)
    _check_snapshot_files(probe, stored)
    state = stored.durable
    oldest = state.snapshots[0].snapshot.index if state.snapshots else 0
    for index in range(oldest + 1, state.last_index + 1):
        if stored.segments.get(index) == path:
            probe.fail(FILES, f"deleted {path} with entry {index}; its oldest snapshot is at index {oldest}")
            return


def _check_snapshot_files(probe: Probe, stored: _Stored) -> None:
    """Check that every snapshot that the WAL registers would survive a power loss."""
    disk = probe.member.disk
    for ref in () if probe.member.corrupted else stored.durable.snapshots:
        path = f"{SNAPSHOTS}/{snapshot_name(ref.snapshot)}"
        if path + DAMAGED_SUFFIX in disk.names:
            continue  # set aside after a read error
        inode = disk.durable_names.get(path)
        if path not in disk.names or inode is None or len(inode.durable) != ref.size or inode.pending:
            state = "not durable" if path in disk.names else "deleted"
            probe.fail(FILES, f"needs the snapshot at index {ref.snapshot.index}, whose file is {state}")
