"""Mutants of the state machine, its snapshots, and the delivery of results to clients."""

import asyncio
from collections.abc import Iterator
from typing import Any, cast

from raftkv.errors import ProposalDropped
from raftkv.lab.mutants.families import (
    LOST_WRITE,
    REFUSED_START,
    SNAPSHOT,
    STATE_MACHINE_SAFETY,
    WATCH_ANOMALIES,
    WRONG_STATE,
)
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft.types import Entry, EntryKind, Role
from raftkv.schema.kv import DeleteRangeRequest, RangeRequest, TxnRequest, TxnResponse
from raftkv.server.node.loop import ReadyLoop
from raftkv.server.node.proposals import Proposals, Waiter, Waiters
from raftkv.server.service import KvService
from raftkv.server.state.commands import RequestId
from raftkv.server.state.dedup import Sessions, _encode
from raftkv.server.state.mvcc.compaction import Compactor
from raftkv.server.state.mvcc.dump import StoreDump
from raftkv.server.state.mvcc.slicing import Sliced, finish
from raftkv.server.state.mvcc.store import FIRST_REVISION, Store
from raftkv.server.state.mvcc.txn import plan_txn
from raftkv.server.state.mvcc.version_table import VersionTable, newest_of
from raftkv.server.state.mvcc.versions import CREATE, MOD, VERSION, Version
from raftkv.server.state.mvcc.write_txn import WriteTxn
from raftkv.server.state.sections import CopiedDump, pack_block


def s5_sessions_left_out(patch: Patch) -> None:
    """Omit the deduplication table from snapshots."""
    patch.set(Sessions, "dump", lambda _: CopiedDump([pack_block()]))


def s6_compact_revision_left_out(patch: Patch) -> None:
    """Lose the compact revision when loading a snapshot."""
    patch.set(Compactor, "restore", lambda *_: None)


def s7_revision_not_restored(patch: Patch) -> None:
    """Reset the revision when loading a snapshot."""
    finish_load = Store.finish_load

    def forget(self: Store) -> bool:
        more = finish_load(self)
        self.revision = self.revision if more else FIRST_REVISION
        return more

    patch.set(Store, "finish_load", forget)


def s9_snapshot_of_live_state(patch: Patch) -> None:
    """Dump each snapshot section from the live state, not from a point-in-time view."""
    blocks = StoreDump.blocks

    def late(self: StoreDump) -> Iterator[bytes]:
        self._revision += 1000
        return blocks(self)

    def lazily(self: Sessions) -> Iterator[bytes]:
        yield pack_block()
        for session in self.content():
            yield _encode(session)

    patch.set(StoreDump, "blocks", late)
    patch.set(Sessions, "dump", lambda self: CopiedDump(lazily(self)))


def a2_local_clock(patch: Patch) -> None:
    """Expire deduplication state by the member's local clock."""
    admit = Sessions.admit

    def forgetful(self: Sessions, request_id: RequestId) -> bool:
        now = asyncio.get_running_loop().time()
        used: dict[int, float] = self.__dict__.setdefault("used", {})
        if now - used.get(request_id.member, now) > 3.0:
            self._members.pop(request_id.member, None)
        used[request_id.member] = now
        return admit(self, request_id)

    patch.set(Sessions, "admit", forgetful)


def a4_retry_applied_twice(patch: Patch) -> None:
    """Disable deduplication: apply a request as often as it appears in the log."""

    def always(self: Sessions, request_id: RequestId) -> bool:
        admit(self, request_id)
        return True

    admit = Sessions.admit
    patch.set(Sessions, "admit", always)


def a5_waiter_by_index(patch: Patch) -> None:
    """Match results to proposals by log index, even if another entry was committed at that index."""
    give, apply, resolve = Proposals.submit, ReadyLoop._apply, Waiters.resolve

    def noting(self: Proposals, waiter: Waiter) -> None:
        give(self, waiter)
        status = self._core.status()
        if status.role is Role.LEADER and waiter.proposed:
            self._waiters.__dict__.setdefault("asked_at", {})[status.log.last_index] = waiter.sequence

    def by_index(self: ReadyLoop, entry: Entry) -> None:
        self._waiters.applied = entry  # type: ignore[attr-defined]
        apply(self, entry)

    def answer(self: Waiters, applied: Any) -> None:
        entry = self.applied  # type: ignore[attr-defined]
        sequence = self.__dict__.get("asked_at", {}).pop(entry.index, None)
        if entry.kind == EntryKind.COMMAND and sequence is not None:
            mine = RequestId(self._member_id, self._boot, sequence)
            applied.request_id = mine
        resolve(self, applied)

    patch.set(Proposals, "submit", noting)
    patch.set(ReadyLoop, "_apply", by_index)
    patch.set(Waiters, "resolve", answer)


def a6_timeout_is_a_failure(patch: Patch) -> None:
    """Report a timed-out proposal as definitely failed."""

    def expire(self: Waiters) -> None:
        now = self._loop.time()
        for waiter in self:
            if waiter.deadline > now:
                return
            self.close(waiter)
            if not waiter.future.done():
                waiter.future.set_exception(ProposalDropped("timed out"))

    patch.set(Waiters, "expire", expire)


def k1_compare_outside_apply(patch: Patch) -> None:
    """Evaluate a transaction's compares before proposing it, and replicate only the chosen branch."""
    txn = KvService.txn

    async def decided(self: KvService, request: TxnRequest) -> TxnResponse:
        plan = finish(plan_txn(self._store.table, request, self._store.revision))
        branch = TxnRequest(success=plan.operations)
        response = await txn(self, branch)
        response.succeeded = plan.succeeded
        return response

    patch.set(KvService, "txn", decided)


def k3_version_after_delete(patch: Patch) -> None:
    """Continue a key's version and create revision after it was deleted."""
    append = VersionTable.append

    def go_on(self: VersionTable, entry: Any, version: Version) -> None:
        if version[VERSION] == 1 and isinstance(entry, list) and len(entry) > 1:
            before = entry[-2]
            changed = list(version)
            changed[CREATE], changed[VERSION] = before[CREATE], before[VERSION] + 1
            version = cast("Version", tuple(changed))
        append(self, entry, version)

    patch.set(VersionTable, "append", go_on)


def k3_delete_of_nothing(patch: Patch) -> None:
    """Advance the revision when deleting a missing key."""
    delete_range = WriteTxn.delete_range

    def counting(self: WriteTxn, request: DeleteRangeRequest) -> Sliced[Any]:
        response = yield from delete_range(self, request)
        if not response.deleted:
            self._changes += 1
        return response

    patch.set(WriteTxn, "delete_range", counting)


def k4_newer_than_asked(patch: Patch) -> None:
    """Answer a range request at an old revision with the current data."""
    open_range = Store.open_range

    def newest(self: Store, request: RangeRequest) -> Any:
        self.check_range(request)
        return open_range(self, RangeRequest(key=request.key, range_end=request.range_end))

    patch.set(Store, "open_range", newest)


def k5_compacts_live_version(patch: Patch) -> None:
    """Let compaction remove a key's live version if it is older than the compact revision."""
    prune = VersionTable.prune

    def too_much(self: VersionTable, key: bytes, revision: int, most: int) -> int:
        entry = self.entries.get(key)
        if entry is not None and newest_of(entry)[VERSION] and newest_of(entry)[MOD] < revision:
            self.entries.remove(key)
            return 1
        return prune(self, key, revision, most)

    patch.set(VersionTable, "prune", too_much)


MUTANTS = (
    Mutant(
        "S5",
        "snapshot without the deduplication table",
        s5_sessions_left_out,
        (*SNAPSHOT, "linearizability"),  # a retried request is applied twice
    ),
    Mutant(
        "S6",
        "snapshot without the compact revision",
        s6_compact_revision_left_out,
        (*SNAPSHOT, *WATCH_ANOMALIES),
    ),
    Mutant(
        "S7",
        "revision not restored",
        s7_revision_not_restored,
        (*SNAPSHOT, *REFUSED_START, "linearizability", "durability"),
    ),
    Mutant("S9", "snapshot taken while applying", s9_snapshot_of_live_state, (*SNAPSHOT, "linearizability")),
    Mutant(
        "A2",
        "apply depends on the local clock",
        a2_local_clock,
        (*STATE_MACHINE_SAFETY, *SNAPSHOT, "linearizability"),
    ),
    Mutant("A4", "retry applied twice", a4_retry_applied_twice, LOST_WRITE),
    Mutant(
        "A5",
        "proposal answered with the result of another entry at its index",
        a5_waiter_by_index,
        (*LOST_WRITE, "TypeError in KvService"),
        remark="If the result is of another request type, the service fails before a client sees it",
    ),
    Mutant("A6", "timeout reported as a failure", a6_timeout_is_a_failure, LOST_WRITE),
    Mutant("K1", "compare evaluated outside apply", k1_compare_outside_apply, LOST_WRITE),
    Mutant("K3", "version continues after a delete", k3_version_after_delete, WRONG_STATE),
    Mutant("K3b", "delete of a missing key advances the revision", k3_delete_of_nothing, WRONG_STATE),
    Mutant("K4", "range at a revision returns newer data", k4_newer_than_asked, ("past reads",)),
    Mutant(
        "K5",
        "compaction removes the live version",
        k5_compacts_live_version,
        (*WRONG_STATE, "past reads"),
    ),
)
