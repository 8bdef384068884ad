"""Mutants of the WAL and of snapshot files (thesis §3.8, §5.1)."""

import asyncio

from raftkv.errors import StorageError
from raftkv.lab.mutants.families import (
    ANY,
    ELECTION_SAFETY,
    LEADER_COMPLETENESS,
    LOG_MATCHING,
    LOST_WRITE,
    REFUSED_START,
    SENT_IS_DURABLE,
    SNAPSHOT,
    STATE_MACHINE_SAFETY,
)
from raftkv.lab.mutants.mutant import bug, edit, insert, returns
from raftkv.server.storage import delta, recovery, segments, wal
from raftkv.server.storage.snapshots import UnpublishedSnapshot
from raftkv.server.storage.wal import Wal

_WRITE = "await segment.file.write(segment.offset, data, sync=True)"

# fmt: off
MUTANTS = (
    bug("E3", "currentTerm not persisted", LEADER_COMPLETENESS + LOST_WRITE + SENT_IS_DURABLE,
        edit(Wal, "_append", "delta.state.hard_state)", "delta.state.hard_state._replace(term=1))")),
    # A crash between the writes leaves the old vote in the new term.
    bug("E4", "term and vote stored by two writes", ELECTION_SAFETY + SENT_IS_DURABLE,
        insert(Wal, "_append", "self._saving = True",
               "half = self.hard_state._replace(term=delta.state.hard_state.term)\n"
               "if half != self.hard_state and self._state._replace(hard_state=half) != delta.state:\n"
               "    await self._append(Delta([], 0, self._state._replace(hard_state=half)))")),
    # "refused start": a healthy member received corrupt entries from its peers.
    bug("W1", "checksum not verified on read",
        (*STATE_MACHINE_SAFETY, *LOG_MATCHING, *LOST_WRITE, *SNAPSHOT, "refused start"),
        edit(recovery, "decode_batch", "!= batch.records_checksum", "is None")),
    # "match_is_durable": the leader relies on entries that the member acknowledged and then dropped.
    bug("W2", "corruption in the middle of the WAL treated as a torn tail",
        (*LOST_WRITE, *SENT_IS_DURABLE, "rule match_is_durable"),
        returns(recovery, "_proves_durable", value=False)),
    bug("W3", "a torn tail is fatal", REFUSED_START, returns(recovery, "_proves_durable", value=True)),
    bug("W4", "directory not synced after a segment is renamed", LOST_WRITE + SENT_IS_DURABLE + REFUSED_START,
        edit(segments, "publish_segment", "await disk.sync_dir", "if sequence == 1: await disk.sync_dir")),
    bug("W6", "fsync error ignored", LOST_WRITE + SENT_IS_DURABLE + REFUSED_START,
        edit(Wal, "_write", _WRITE, f"try: {_WRITE}\nexcept StorageError: pass", StorageError=StorageError)),
    bug("S8", "snapshot renamed and log compacted before the fsync", REFUSED_START + LOST_WRITE,
        edit(UnpublishedSnapshot, "_sync", "await self.file.sync()", "pass")),
    bug("B15", "torn tail not truncated", ANY, edit(wal, "repair", "(tear := log.tear) is None", "True")),
    bug("B16", "whole log treated as committed after a restart", ANY,
        edit(Wal, "save_vote", "vote, self.hard_state.commit", "vote, self._state.last_index")),
    bug("V4", "fsync started before the write counts for it",
        (*LOST_WRITE, *SENT_IS_DURABLE, "refused start"),
        edit(Wal, "_write", _WRITE,
             "syncing = asyncio.ensure_future(segment.file.sync())\n"
             "await asyncio.sleep(0)\n"
             "await segment.file.write(segment.offset, data, sync=False)\n"
             "await syncing", asyncio=asyncio)),
    bug("W7", "waiting write restores an older term and vote", SENT_IS_DURABLE,
        edit(delta, "_newer", "return stored._replace(commit=given.commit)", "return given")),
)
# fmt: on
