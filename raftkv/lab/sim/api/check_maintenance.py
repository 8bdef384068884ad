"""Checks of the Maintenance service against the reference model: hashes, status and backups."""

from hashlib import sha256
from itertools import groupby
from typing import Any
from zlib import crc32

import msgpack

from raftkv import errors
from raftkv.lab.sim.api.content import difference_from_model, machine_in
from raftkv.lab.sim.api.history import History
from raftkv.lab.sim.api.model import State, is_error
from raftkv.lab.sim.difference import difference
from raftkv.lab.sim.world.calls import ApiCall
from raftkv.schema.kv import KeyValue
from raftkv.schema.maintenance import (
    DefragmentRequest,
    HashKVRequest,
    HashRequest,
    SnapshotRequest,
    StatusRequest,
)
from raftkv.server.etcd_format import SECTOR_BYTES
from raftkv.server.storage.snapshot_format import SnapshotDecoder
from raftkv.text.values import plain

MAINTENANCE = (StatusRequest, HashRequest, HashKVRequest, DefragmentRequest, SnapshotRequest)


def problem_with(call: ApiCall, observed: Any, history: History) -> str | None:
    """Describe what is wrong with the answer to a Maintenance call, or return None.

    ``observed`` is the response or the error's class. These requests are served from the member's state on
    arrival, when it had applied index ``call.before``.
    """
    state = history.states[call.before]
    if isinstance(call.request, HashKVRequest):
        expected = _hash_kv(state, call.request.revision)
        found = observed
        if not is_error(observed):
            found = observed.header.revision, observed.compact_revision, observed.hash
        return difference(found, expected, "[revision, compact revision, hash]") or None
    if is_error(observed):
        return "the model allows it"
    if isinstance(call.request, SnapshotRequest):
        return _problem_with_backup(call, observed.blob, history)
    if observed.header is not None and observed.header.revision != state.store.revision:
        return f"the member was at revision {state.store.revision}"
    if isinstance(call.request, StatusRequest):
        reported_alarms = [error for error in observed.errors if "alarm:" in error]
        if len(reported_alarms) != len(state.alarms):
            return f"the model has the alarms {plain(sorted(state.alarms))}"
        if observed.dbSizeInUse > observed.dbSize or observed.raftAppliedIndex > observed.raftIndex:
            return "that status contradicts itself"
    return None


def _hash_kv(state: State, revision: int) -> Any:
    """Return the model's answer to HashKV: (revision, compact revision, checksum), or an error's class.

    The checksum covers, in key order, the versions up to ``revision`` that compaction has left. 0 means all.
    """
    store = state.store
    if revision > store.revision:
        return errors.FutureRevision
    if 0 < revision < store.compact_revision:
        return errors.Compacted
    last_revision = revision or store.revision
    by_key: dict[bytes, list[tuple[Any, ...]]] = {}
    for mod_revision, changes in groupby(store.changes, key=lambda change: change.revision):
        if mod_revision > last_revision:
            break
        for sub_revision, change in enumerate(changes):
            versions = by_key.setdefault(change.key, [])
            if mod_revision <= store.compact_revision:
                versions.clear()  # compaction keeps only a key's latest version, and no tombstone
                if change.deleted:
                    continue
            kv = change.kv or KeyValue()
            versions.append(
                (mod_revision, sub_revision, kv.create_revision, kv.version, kv.lease, change.key, kv.value)
            )
    packed = [msgpack.packb(version) for key in sorted(by_key) for version in by_key[key]]
    return store.revision, store.compact_revision, crc32(b"".join([b"raftkv", *packed]))


def _problem_with_backup(call: ApiCall, stream: bytes, history: History) -> str | None:
    """Describe what is wrong with a backup: a snapshot file, padded to whole sectors, and its SHA-256."""
    size = len(stream) - sha256().digest_size
    content, checksum = stream[:size], stream[size:]
    if size % SECTOR_BYTES or sha256(content).digest() != checksum:
        return "the backup does not end with the checksum of its sectors"
    max_padding = SECTOR_BYTES - 1
    try:
        machine = machine_in(SnapshotDecoder("backup", max_padding), content)
    except errors.RaftKvError as error:
        return f"the backup cannot be restored: {error}"
    index = machine.applied_index
    # States are compared, because entries such as a leader's no-op do not advance a machine's index.
    if index < call.floor and history.states[index] is not history.states[call.floor]:
        return f"the backup lacks entry {call.floor}, which was committed before the backup began"
    # The backup must be of a state that the member had between the call's arrival and its end.
    is_too_old = history.states[min(index, call.after)] not in history.between(call.before, call.after)
    if is_too_old:
        return f"the backup is of index {index}, which the member had passed"
    found = difference_from_model(machine, index, history)
    return f"the backup at index {index} differs from the model: {found}" if found else None
