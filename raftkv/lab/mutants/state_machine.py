"""Mutants of the state machine, its snapshots, and the services that use it."""

import asyncio

from raftkv.lab.mutants.families import (
    ANY,
    FRESH_READS,
    LEASES,
    LOST_WRITE,
    REFUSED_START,
    SNAPSHOT,
    STATE_MACHINE_SAFETY,
    WATCH_ANOMALIES,
    WRONG_STATE,
)
from raftkv.lab.mutants.mutant import Patch, bug, edit, insert, replace, returns
from raftkv.schema.kv import TxnRequest, TxnResponse
from raftkv.server.service import KvService
from raftkv.server.service.lock import LockService
from raftkv.server.state.dedup import Sessions, _Boot
from raftkv.server.state.leases import Leases
from raftkv.server.state.mvcc import range as scan
from raftkv.server.state.mvcc import txn
from raftkv.server.state.mvcc.compaction import Compactor
from raftkv.server.state.mvcc.dump import StoreDump
from raftkv.server.state.mvcc.range import RangeScan
from raftkv.server.state.mvcc.slicing import finish
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.version_table import VersionTable
from raftkv.server.state.mvcc.versions import MOD
from raftkv.server.state.mvcc.write_txn import WriteTxn
from raftkv.server.state.sections import CopiedDump


def compare_before_proposing(patch: Patch) -> None:
    """Evaluate a transaction's compares before proposing it, and replicate only the chosen branch."""
    run = KvService.txn

    async def decided(self: KvService, request: TxnRequest, *, of_waiter: bool = False) -> TxnResponse:
        plan = finish(txn.plan_txn(self._store.table, request, self._store.revision))
        response = await run(self, TxnRequest(success=plan.operations), of_waiter=of_waiter)
        response.succeeded = plan.succeeded
        return response

    patch.set(KvService, "txn", decided)


# fmt: off
MUTANTS = (
    # "linearizability": a retried request is applied twice.
    bug("S5", "snapshot without the deduplication table", (*SNAPSHOT, "linearizability"),
        edit(Sessions, "dump", "self.content()", "[]")),
    bug("S6", "snapshot without the compact revision", SNAPSHOT + WATCH_ANOMALIES,
        returns(Compactor, "restore")),
    bug("S6b", "snapshot without the leases", (*LEASES, *SNAPSHOT, "linearizability"),
        replace(Leases, "dump", lambda _: CopiedDump([]))),
    bug("S7", "revision not restored",
        (*SNAPSHOT, *REFUSED_START, "linearizability", "durability", "FutureRevision in"),
        edit(Store, "finish_load", "self._loader.revision", "FIRST_REVISION")),
    bug("S9", "snapshot taken while applying", (*SNAPSHOT, "linearizability"),
        insert(StoreDump, "blocks", "yield pack_block(HEADER", "self._revision += 1000"),
        edit(Sessions, "dump", "for session in [(), *copied]",
             "for _ in [0] for session in [(), *self.content()]")),
    bug("A2", "apply depends on the local clock", (*STATE_MACHINE_SAFETY, *SNAPSHOT, "linearizability"),
        insert(Sessions, "admit", "boots = self._members.get(member)",
               "now, used = asyncio.get_running_loop().time(), vars(self).setdefault('used', {})\n"
               "if now - used.get(member, now) > 3.0: self._members.pop(member, None)\n"
               "used[member] = now", asyncio=asyncio)),
    bug("A4", "retry applied twice", LOST_WRITE,
        edit(Sessions, "admit", "session.admit(sequence)", "session.admit(sequence) or True")),
    # "read round": if the chosen branch is empty, a transaction that only reads skips the read barrier.
    bug("K1", "compare evaluated outside apply", LOST_WRITE + FRESH_READS, compare_before_proposing),
    bug("K3", "version continues after a delete", (*WRONG_STATE, "watch events"),
        edit(WriteTxn, "write", "= revision, 1",
             "= (entry[-2][CREATE], entry[-2][VERSION] + 1) if type(entry) is list else (revision, 1)")),
    bug("K3b", "delete of a missing key advances the revision", WRONG_STATE,
        insert(WriteTxn, "delete_range", "return DeleteRangeResponse", "self._changes += not deleted")),
    bug("K4", "range at a revision returns newer data", (*WRONG_STATE, "past reads"),
        insert(Store, "open_range", "return self.open_range_as_of",
               "self.check_range(request)\n"
               "request = RangeRequest(key=request.key, range_end=request.range_end)")),
    bug("K5", "compaction removes the live version", (*WRONG_STATE, "past reads"),
        insert(VersionTable, "prune", "count = min(",
               "if versions[-1][VERSION] and versions[-1][MOD] < revision:\n"
               "    self.entries.remove(key)\n"
               "    return 1")),
    bug("Z5", "lock granted after the waiter's lease expired",
        ("ghost", "exclusion", "fencing", "model lock"),
        edit(LockService, "lock", "not front.is_queued", "False")),
    bug("B17", "compares on a missing key succeed", ANY,
        insert(txn, "holds_for", "if version is None:", "if version is None: return True")),
    bug("B18", "reads see one revision too far", ANY,
        insert(scan, "visible_at", "version = newest_of(entry)", "revision += 1")),
    bug("B19", "skipped request numbers treated as applied", ANY,
        edit(_Boot, "_clear", "bytes(end - first)", "[1] * (end - first)"),
        edit(_Boot, "_clear", "bytes(WINDOW - first)", "[1] * (WINDOW - first)")),
    bug("B20", "put after a delete does not advance the revision", ANY,
        insert(WriteTxn, "write", "revision = self._base + 1",
               "was_deleted = entry is not None and not previous and newest_of(entry)[MOD] == self._base",
               MOD=MOD),
        edit(WriteTxn, "write", "self._changes += 1", "self._changes += not was_deleted")),
    bug("V5", "last key of a range omitted", LOST_WRITE + WRONG_STATE,
        insert(RangeScan, "response", "return RangeResponse(",
               "if len(self._kvs) > 1: self._kvs, self._count = self._kvs[:-1], self._count - 1")),
)
# fmt: on
