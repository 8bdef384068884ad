"""Step checks of storage: a member recovers what it stored, and never deletes a file that recovery needs.

The invariant ``restart_recovers`` compares the recovered term, vote and entries with the core's Writes. The
checks here add the rest of the WAL's state. ``ApplyCheck`` compares the restored state machine.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftkv.errors import NoSpace
from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.members import SNAPSHOTS, Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import NO_NODE, Write
from raftkv.server.storage.delta import Delta, LogState
from raftkv.server.storage.snapshots import DAMAGED_SUFFIX, snapshot_name

RECOVERED = "recovered log"
FILES = "needed file"


@dataclass(slots=True)
class _Stored:
    """The observed content of one member's WAL."""

    start: int  # the value of ``Member.starts`` when it was last opened
    durable: LogState
    attempted: list[LogState] = field(default_factory=list)  # batches whose outcome is unknown
    segments: dict[int, str] = field(default_factory=dict)  # by index: the path that holds the entry
    committed: int = 0  # the highest index committed anywhere when the last batch was written
    given: int = 0  # the highest commit index that the WAL recovered or saved with a Write


class Disks(Listener):
    """Keeps what each member has stored across its restarts, and checks that it makes its directories."""

    def __init__(self, world: World) -> None:
        self.stored: dict[int, _Stored] = {}
        self._world = world
        self._directories: set[tuple[int, str]] = set()  # by member; a simulated disk needs none

    def disk_called(self, member: Member, action: str, path: str) -> None:
        """Fail if a member creates a file in a directory that it has not made, as a real disk would."""
        if action == "make folder":
            self._directories.add((member.number, path))
        elif action == "create" and (member.number, path.rpartition("/")[0]) not in self._directories:
            self._world.fail(
                FILES,
                f"{member.name} creates {path} in a directory that it has not made",
                members=(member.number,),
            )

    def disk_replaced(self, member: Member) -> None:
        self.stored.pop(member.number, None)


class RecoveryCheck(StepCheck):
    """Checks what an incarnation has recovered, and then follows its WAL and its files."""

    def start(self) -> None:
        """Compare what the member has recovered with what it had stored, and begin to follow its WAL."""
        member, wal, known = self.member, self.node.wal, self.world.get(Disks).stored
        self._stored = stored = _Stored(
            start=member.starts,
            durable=self.probe.wal_state,
            committed=self.committed.end,
            given=wal.hard_state.commit,
        )
        if (earlier := known.get(member.number)) is not None:
            self._check_recovered(earlier)
            # After a batch with an unknown outcome, it is also unknown which segment holds which entry.
            stored.segments = {} if earlier.attempted else earlier.segments
        known[member.number] = stored
        self._check_snapshot_files()
        self._check_tail_erased()
        intercept(wal, "save", self._save)
        intercept(member.disk, "remove", self._remove)
        self.probe.around_append(self._append)

    def _check_recovered(self, stored: _Stored) -> None:
        """Check that the WAL has recovered what the last incarnation had ``stored``, or was storing."""
        member, recovered = self.member, self.startup.recovered
        if recovered.boot <= stored.durable.boot:
            self.fail(
                RECOVERED, f"started with boot number {recovered.boot} after boot {stored.durable.boot}"
            )
        if recovered.hard_state.commit > stored.committed:
            commit = recovered.hard_state.commit
            self.fail(
                RECOVERED, f"recovered commit index {commit}, but only {stored.committed} was committed"
            )
        last_index = recovered.base_index + len(recovered.entries)
        found = LogState(recovered.boot, recovered.hard_state, last_index, recovered.snapshots)
        # A start that failed before the checks began may have dropped an unreadable snapshot.
        missed_a_start = member.starts > stored.start + 1
        possible = (stored.durable, *stored.attempted)
        if not any(_is_recovery_of(found, state, may_lack_snapshots=missed_a_start) for state in possible):
            self.fail(
                RECOVERED, f"recovered {_described(found)}, but had stored {_described(stored.durable)}"
            )
        self._check_newest_restored()

    def _check_newest_restored(self) -> None:
        """Check that the member starts from its newest snapshot, unless that was corrupt or unreadable."""
        member, recovered = self.member, self.startup.recovered
        newest = recovered.snapshots[-1].snapshot.index if recovered.snapshots else 0
        # Only a read error in this start counts. A file that an earlier one set aside must be reinstated.
        read_failed = "read" in member.disk.failed_calls
        is_damaged = any(path.startswith(f"{SNAPSHOTS}/{newest:016x}-") for path in member.damaged)
        is_intact = not (is_damaged or read_failed)
        if self.world.applies("newest snapshot restored", is_intact) and self.probe.index != newest:
            self.fail(
                RECOVERED, f"did not restore its newest snapshot, at index {newest}, from an intact disk"
            )

    def _check_tail_erased(self) -> None:
        """Check that only zeros follow the last batch. Leftovers could pass for corruption or data."""
        segment = self.probe.wal_segments[-1]
        if rest := self.member.disk.names[segment.path].live[segment.offset :].rstrip(b"\0"):
            self.fail(
                RECOVERED, f"left {len(rest)} bytes of a torn write after the last batch of {segment.path}"
            )

    async def _save(self, save: Callable[..., Awaitable[None]], writes: Sequence[Write], *refs: Any) -> None:
        """Let the WAL save Writes, and record the highest commit index that it has been given."""
        stored, before = self._stored, self._stored.given
        stored.given = max([before, *(write.hard_state.commit for write in writes if write.hard_state)])
        try:
            await save(writes, *refs)
        except NoSpace:
            stored.given = before  # the commit index may refer to entries that were not written
            raise

    async def _append(self, append: Callable[[Delta], Awaitable[None]], delta: Delta) -> None:
        """Let the WAL write a batch. Check its hard state before, and that it is durable afterwards."""
        stored, state = self._stored, delta.state
        # If the member crashes during the write, recovery may find this state or the one before.
        stored.attempted.append(state)
        stored.committed = self.committed.end
        if (commit := state.hard_state.commit) > stored.given:
            self.fail(
                RECOVERED, f"stores commit index {commit}, but the highest in its Writes is {stored.given}"
            )
        term, vote = state.hard_state.term_and_vote
        old = stored.durable.hard_state
        changes_vote = term == old.term and old.vote not in (NO_NODE, vote)
        if term < old.term or changes_vote:
            self.fail(RECOVERED, f"overwrites (term, vote) {old.term_and_vote} on its disk with {term, vote}")
        await append(delta)
        before, stored.durable = stored.durable, state
        stored.attempted.clear()
        # Record which segment holds the new entries, for the check of deleted files.
        path = self.probe.wal_segments[-1].path
        for index in range(state.last_index - delta.entries + 1, state.last_index + 1):
            stored.segments[index] = path
        if state.snapshots != before.snapshots:
            self._check_snapshot_files()
        if (inode := self.member.disk.durable_names.get(path)) is None or inode.pending:
            self.fail(FILES, f"completed a write to {path}, which a power loss could still undo")

    async def _remove(self, remove: Callable[[str], Awaitable[None]], path: str) -> None:
        """Delete a file, and check that it held no registered snapshot and no entry after the oldest one."""
        await remove(path)
        self._check_snapshot_files()
        stored, state = self._stored, self._stored.durable
        oldest = state.snapshots[0].snapshot.index if state.snapshots else 0
        for index in range(oldest + 1, state.last_index + 1):
            if stored.segments.get(index) == path:
                self.fail(
                    FILES,
                    f"deleted {path} with entry {index}; its oldest snapshot is at index {oldest}",
                    log_index=index,
                )
                return

    def _check_snapshot_files(self) -> None:
        """Check that every snapshot that the WAL registers would survive a power loss."""
        disk = self.member.disk
        for ref in self._stored.durable.snapshots:
            path = f"{SNAPSHOTS}/{snapshot_name(ref.snapshot)}"
            is_set_aside = path + DAMAGED_SUFFIX in disk.names  # after a read error
            if not self.world.applies(FILES, path not in self.member.damaged and not is_set_aside):
                continue
            # If a power loss undoes the renaming of a reinstated file, the next start reinstates it again.
            inode = disk.durable_names.get(path, disk.durable_names.get(path + DAMAGED_SUFFIX))
            is_durable = inode is not None and len(inode.durable) == ref.size and not inode.pending
            if path not in disk.names or not is_durable:
                state = "not durable" if path in disk.names else "deleted"
                self.fail(FILES, f"needs the snapshot at index {ref.snapshot.index}, whose file is {state}")


def _is_recovery_of(found: LogState, stored: LogState, *, may_lack_snapshots: bool) -> bool:
    """Return whether a recovered WAL equals a stored one, apart from its newest snapshots if allowed."""
    if (found.hard_state, found.last_index) != (stored.hard_state, stored.last_index):
        return False
    if may_lack_snapshots:
        return found.snapshots == stored.snapshots[: len(found.snapshots)]
    return found.snapshots == stored.snapshots


def _described(state: LogState) -> str:
    term, vote, commit = state.hard_state
    snapshots = [ref.snapshot.index for ref in state.snapshots]
    log = f"last index {state.last_index}, snapshots {snapshots}"
    return f"term {term}, vote {vote}, commit index {commit}, {log}"
