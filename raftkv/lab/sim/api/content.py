"""Comparison of a member's state with the reference model."""

from typing import Any

from raftkv.lab.sim.api.history import History
from raftkv.lab.sim.difference import difference
from raftkv.raft import EntryKind
from raftkv.schema.kv import KeyValue, RangeRequest
from raftkv.server.state import dedup
from raftkv.server.state.machine import Machine
from raftkv.server.state.mvcc.versions import KEY, MOD, VALUE, VERSION_OVERHEAD_BYTES, Version
from raftkv.server.state.snapshot import SnapshotLoader
from raftkv.server.storage.snapshot_format import SnapshotDecoder


def _content_of(machine: Machine) -> dict[str, Any]:
    """Read a member's state. Watches use the change log and ranges the key index, so both are read."""
    store, auth = machine.store, machine.auth
    oldest = max(1, store.compact_revision)
    _, *versions = store.content()
    entries = [one if isinstance(one, list) else [one] for one in store.table.walk(b"", None)]
    held = [one for entry in entries for one in entry if one[MOD] <= store.revision]
    size = sum(len(one[KEY]) + len(one[VALUE]) + VERSION_OVERHEAD_BYTES for one in held)
    return {
        "revision and compact revision": (store.revision, store.compact_revision),
        "keys": store.range(RangeRequest(b"\0", b"\0")).kvs,
        "number of keys": store.live_keys,
        "keys at the compact revision": store.range(RangeRequest(b"\0", b"\0", revision=oldest)).kvs,
        "change log": [
            key_value(one) for one in store.table.changes.read((oldest, 0), store.revision, 1 << 30)
        ],
        "key history": [key_value(one) for one in versions if oldest < one[MOD] <= store.revision],
        "miscounted bytes": store.size_in_use_bytes - size,
        "versions left by compaction": [
            key_value(one) for one in sorted(set(held) - set(versions)) if not store.has_garbage
        ],
        "leases": [
            (lease, ttl, remaining, index, store.table.attachments.keys_of(lease))
            for lease, ttl, remaining, index in machine.leases.content()
        ],
        "alarms": [(one.alarm, one.memberID) for one in machine.alarms.raised()],
        "auth status": (auth.enabled, auth.revision),
        "users": [
            (name, None if user.no_password else user.hashed, list(user.roles))
            for name, user in sorted(auth.users.items())
        ],
        "roles": [
            (name, [((one.key, one.range_end), one.permType) for one in granted])
            for name, granted in sorted(auth.roles.items())
        ],
        "members": machine.membership.members(),
        "storage ids": machine.storage_ids.content(),
        "level": machine.level.number,
        "request ids": {
            (member, boot): _numbers_in(ring, highest)
            for member, boot, highest, ring in machine.sessions.content()
        },
        "applied index": machine.applied_index,
    }


def _numbers_in(ring: bytes, highest: int) -> list[int]:
    """Return the sequence numbers that are marked in a ring of the deduplication table."""
    numbers, place = [], -1
    while (place := ring.find(1, place + 1)) >= 0:
        age = (highest - place) % dedup.WINDOW
        numbers.append(highest - age)
    return sorted(numbers)


def key_value(version: Version) -> KeyValue:
    """Convert a version of the store to the API's type."""
    revision, _, created, number, lease, key, value = version
    return KeyValue(key, created, revision, number, value, lease)


def _expected(history: History, index: int) -> dict[str, Any]:
    state = history.states[index]
    store, auth = state.store, state.auth
    oldest = max(1, store.compact_revision)
    changes = [one.kv for one in history.events if one.kv and oldest <= one.kv.mod_revision <= store.revision]
    return {
        "revision and compact revision": (store.revision, store.compact_revision),
        "keys": [kv for _, kv in sorted(store.now.items())],
        "number of keys": len(store.now),
        "keys at the compact revision": [kv for _, kv in sorted(store.states[oldest].items())],
        "change log": changes,
        "key history": sorted((kv for kv in changes if kv.mod_revision > oldest), key=lambda kv: kv.key),
        "miscounted bytes": 0,
        "versions left by compaction": [],
        "leases": [
            (lease, one.ttl, one.remaining, one.index, state.keys_of(lease))
            for lease, one in sorted(state.leases.items())
        ],
        "alarms": sorted(state.alarms),
        "auth status": (auth.enabled, auth.revision),
        "users": [(name, user.hashed, sorted(user.roles)) for name, user in sorted(auth.users.items())],
        "roles": [(name, sorted(granted.items())) for name, granted in sorted(auth.roles.items())],
        "members": sorted(state.cluster.members.values()),
        "storage ids": sorted(state.cluster.storage_ids.items()),
        "level": state.cluster.level,
        "request ids": history.request_ids.remembered_at(index),
        "applied index": _without_noops(history, index),
    }


def _without_noops(history: History, index: int) -> int:
    """Return the last entry up to ``index`` that reaches the state machine."""
    while index and history.entries[index - 1].kind == EntryKind.NOOP:
        index -= 1
    return index


def difference_from_model(machine: Machine, index: int, history: History) -> str:
    """Describe the first part of a state that differs from the model's at ``index``, or return ""."""
    if index >= len(history.states):
        return f"entry {index} is not committed"
    return difference(_content_of(machine), _expected(history, index), "state")


def machine_in(decoder: SnapshotDecoder, content: bytes) -> Machine:
    """Load a whole snapshot file. Raises RaftKvError if it is invalid."""
    loader, machine = SnapshotLoader(), Machine()
    for block in decoder.feed(content):
        loader.add(*block)
    decoder.finish()
    while loader.finish_step():
        pass
    machine.restore(loader)
    return machine
