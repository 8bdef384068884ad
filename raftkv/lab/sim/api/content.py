"""Comparison of a member's state with the reference model."""

from dataclasses import dataclass
from typing import Any

from raftkv.lab.sim.api.model import History
from raftkv.lab.sim.difference import difference
from raftkv.schema.kv import KeyValue, RangeRequest
from raftkv.server.state.machine import Machine
from raftkv.server.state.mvcc.versions import KEY, MOD, VALUE, VERSION_OVERHEAD_BYTES, Version


@dataclass
class Content:
    """The parts of a member's state by name, at one time and applied index."""

    member: str
    at: float
    index: int
    parts: dict[str, Any]


def content_of(member: str, machine: Machine, at: float) -> Content:
    """Read a member's state. Watches use the change log and ranges the key index, so both are read."""
    store, auth = machine.store, machine.auth
    oldest = max(1, store.compact_revision)
    _, *versions = store.content()
    entries = [one if isinstance(one, list) else [one] for one in store.table.walk(b"", None)]
    held = [one for entry in entries for one in entry if one[MOD] <= store.revision]
    size = sum(len(one[KEY]) + len(one[VALUE]) + VERSION_OVERHEAD_BYTES for one in held)
    parts = {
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
    }
    return Content(member, at, machine.applied_index, parts)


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
    }


def problem_in(content: Content, history: History) -> str:
    """Describe the first part of a member's state that differs from the model, or return ""."""
    if content.index >= len(history.states):
        return f"{content.member} has applied index {content.index}, which is not committed"
    found = difference(content.parts, _expected(history, content.index), "state")
    return found and f"{content.member} at index {content.index} differs from the model: {found}"
