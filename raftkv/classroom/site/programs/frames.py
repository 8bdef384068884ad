"""The picture of a world after a move, and the caption that says what the move did."""

import math
from collections.abc import Iterator, Sequence
from itertools import groupby
from logging import Logger
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any

from raftkv.classroom.site.programs.client import ClientProcess, Lease, ScheduledClient, Watch
from raftkv.classroom.site.programs.etcd import Etcd
from raftkv.classroom.site.programs.world import World, plain
from raftkv.client.lock import Held
from raftkv.client.position import Event
from raftkv.client.results import Committed, Deleted, Found, Written
from raftkv.client.txn import Txn
from raftkv.schema.kv import (
    CompactionRequest,
    Compare,
    KeyValue,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.server.state.mvcc.versions import KEY, LEASE, MOD, VALUE, VERSION, Version

MAX_CHARACTERS = 90
"""A longer key, value or variable is cut."""

MAX_ITEMS = 12
"""Keys, revisions and leases in a picture. Beyond this, the oldest are left out."""

MAX_OUTPUT_LINES = 3
"""The last lines of a program's output that the picture shows, and the first of a move in its caption."""

NOT_SHOWN = (
    *(ScheduledClient, Watch, Txn, Compare, RequestOp),
    *(FunctionType, ModuleType, SimpleNamespace, Logger, type),
)
"""The types of the variables that the picture leaves out."""

SENTENCES = {
    "late": "{0}'s next event is slow to arrive.",
    "cut": "{0} loses its connection.",
    "reconnect": "{0} is connected again.",
    "pause": "{0} is paused: no calls, and no renewals.",
    "resume": "{0} goes on from the same point.",
    "crash": "{0} crashes, and all variables are gone.",
    "restart": "{0} starts again from its first line.",
    "arrive": "The delayed request arrives.",
    "delayed": "{0}'s request is held up in the network. {0} gets OutcomeUnknown.",
    "lost": "The answer is lost, so {0} gets OutcomeUnknown.",
    "refused": "{0}'s call is refused: {1}.",
    "gone": "{0} revokes a lease that is already gone.",
    "noticed": "{0} sees that lease {1} is lost.",
    "gave up": "{0}'s client gives up lease {1}, and marks it as lost.",
    "asked": "{0} asks how long lease {1} has left: {2} s.",
    "watching": "{0} starts to watch {1} from revision {2}.",
    "compacted": "{0}'s watch needs revision {1}, but the history now begins at {2}. {0} gets Compacted.",
    "taken": "{0} finds the lock taken.",
    "queued": "{0} joins the lock's queue with the key {1}, and waits.",
    "locked": "{0} has the lock, with the key {1}.",
    "woke": "{0} wakes up.",
    "timeout": "{0} stops waiting.",
    "time": "Time passes: {1:g} s.",
}
"""The caption of each move or piece of news that needs no more than its details."""


def frame_of(world: World, move: str, earlier: dict[str, Any] | None) -> dict[str, Any]:
    """Return the picture of a world after a move. ``earlier`` is the picture before it."""
    etcd = world.etcd
    programs = [_program(world, process) for process in world.processes.values()]
    sentences = [*_caption(world, move), *_output(world)]
    if earlier:
        for program, before in zip(programs, earlier["programs"], strict=True):
            if program["state"] in ("ended", "failed") and before["state"] != program["state"]:
                sentences.append(f"{program['name']} {program['status']}.")
    revisions = [
        {"revision": revision, "changes": [_change(one) for one in changes][:MAX_ITEMS]}
        for revision, changes in groupby(etcd.changes, lambda change: change[MOD])
    ]
    newest_keys = sorted(etcd.live.values())[-MAX_ITEMS:]  # changes sort by their revision
    keys = sorted(newest_keys, key=lambda change: change[KEY])
    _kind, _, actor = move.partition(" ")
    return {
        "caption": " ".join(sentences),
        "actor": actor,
        "harm": world.harm,
        "programs": programs,
        "keys": [
            {"key": shown(one[KEY]), "value": shown(one[VALUE]), "revision": one[MOD], "lease": one[LEASE]}
            for one in keys
        ],
        "revision": etcd.store.revision,
        "compacted": etcd.store.compact_revision,
        "history": revisions[-MAX_ITEMS:],
        "watches": [
            {"name": process.name, "next": watch.next_revision, "isCut": process.is_cut}
            for process in world.processes.values()
            for watch in process.watches
        ],
        "leases": [_lease(world, lease_id) for lease_id in list(etcd.deadlines)[-MAX_ITEMS:]],
    }


def _lease(world: World, lease_id: int) -> dict[str, Any]:
    etcd = world.etcd
    renewers = [
        process.name
        for process in world.processes.values()
        if any(lease.id == lease_id and lease.is_kept_alive for lease in process.leases)
    ]
    return {
        "id": lease_id,
        "ttl": etcd.machine.leases.granted(lease_id),
        "left": round(etcd.deadlines[lease_id] - etcd.now, 1),
        "renewer": renewers[0] if renewers else "",
    }


def _program(world: World, process: ClientProcess) -> dict[str, Any]:
    """Return a program's part of the picture: the line at which it stands, its state and its variables."""
    frames = process.frames()
    variables = {name: value for frame in frames for name, value in frame.f_locals.items()}
    state, status = _status(process)
    if process.delayed and process.wait:
        status += ", and a request is delayed"
    line = frames[-1].f_lineno if frames else 0
    return {
        "name": process.name,
        "listing": "program" if process.name in world.editable else "others",
        "line": process.failure.line if process.failure else line,
        "state": state,
        "status": status,
        "variables": [
            [name, shown(value)] for name, value in variables.items() if _is_worth_showing(value, process)
        ][:MAX_ITEMS],
        "output": [shown(line) for line in process.output[-MAX_OUTPUT_LINES:]],
    }


def _is_worth_showing(value: object, process: ClientProcess) -> bool:
    is_own_name = isinstance(value, str) and value == process.name
    return not is_own_name and not isinstance(value, NOT_SHOWN)


def _status(process: ClientProcess) -> tuple[str, str]:
    """Return a program's state in one word, and in words that follow its name."""
    if process.failure:
        return "failed", f"stops with an error: {process.failure.text}"
    if process.has_ended and process.result is None:
        return "ended", "has ended"
    if process.has_ended:
        quote = '"' if isinstance(process.result, str | bytes) else ""
        return "ended", f"returns {quote}{shown(process.result)}{quote}"
    if process.wait is None:
        return "down", "has crashed"
    if process.is_paused or process.is_cut:
        return "down", "is paused" if process.is_paused else "is cut off"
    if not process.is_ready:
        state = "waiting" if process.wakes_at == math.inf else "ready"  # a step can end its timeout
        return state, f"waits for {process.wait.reason}" if process.wait.reason else "is running"
    if process.wait.intent:
        return "ready", f"is about to {process.wait.intent}"
    unread = sum(revision > 0 for watch in process.watches for revision in watch.unread)
    return "ready", f"has {_count(unread, 'event')} waiting" if unread else "is ready"


def shown(value: object) -> str:
    """Return a short text for a value. Bytes are shown as text."""
    try:
        text = _text(value, depth=2)
    except Exception:  # noqa: BLE001 (a program's own class can raise anything)
        text = type(value).__name__
    return text if len(text) <= MAX_CHARACTERS else text[: MAX_CHARACTERS - 1] + "\u2026"


def _text(value: object, depth: int) -> str:
    """Return a value's text. Containers that are nested deeper than ``depth`` show only their type."""
    match value:
        case bytes() | str():
            return str(plain(value[: MAX_CHARACTERS + 1]))
        case dict() if depth:
            pairs = list(value.items())[:MAX_ITEMS]
            return "{" + ", ".join(f"{_text(key, 0)}: {_text(item, depth - 1)}" for key, item in pairs) + "}"
        case set() | frozenset() if depth:
            return "{" + ", ".join(sorted(_text(item, depth - 1) for item in value)) + "}"
        case list() | tuple() if depth:
            return "[" + ", ".join(_text(item, depth - 1) for item in value[:MAX_ITEMS]) + "]"
        case None | int() | float():
            return str(value)
    return _result_text(value)


def _result_text(value: object) -> str:
    match value:
        case KeyValue():
            return f"{shown(value.value)} (mod_revision {value.mod_revision})"
        case Found():
            return f"{_count(len(value.kvs), 'key')} at revision {value.revision}"
        case Event():
            return f"{'delete' if value.is_delete else 'put'} {shown(value.key)}"
        case Committed():
            return "succeeded" if value.succeeded else "not succeeded"
        case Written() | Deleted():
            return f"done at revision {value.revision}"
        case Lease():
            return f"lease {value.id}, lost" if value.is_lost else f"lease {value.id}"
        case Held():
            return f"{shown(value.key)}, revision {value.revision}"
    return type(value).__name__


def _count(number: int, noun: str) -> str:
    return f"1 {noun}" if number == 1 else f"{number} {noun}s"


def _change(change: Version) -> dict[str, Any]:
    return {"key": shown(change[KEY]), "value": shown(change[VALUE]) if change[VERSION] else None}


# ---------------------------------------------------------------- captions


def _caption(world: World, move: str) -> Iterator[str]:
    """Yield a sentence about the move itself, and one for each thing that has happened during it."""
    kind, _, name = move.partition(" ")
    if kind == "compact":
        yield f"etcd discards the history before revision {world.etcd.store.compact_revision}."
    elif kind in SENTENCES:
        yield SENTENCES[kind].format(name)
    for what, who, *details in (item for item in world.news if item[0] != "output"):
        if what == "served":
            yield f"{who}{_served(world.etcd, *details)}."
        elif what == "event":
            (event,) = details
            yield f"{who} gets the event of revision {event.revision}: {shown(event)}."
        elif what == "expired":
            lease_ids, revision_before = details
            leases = " and ".join(map(str, lease_ids))
            effects = _effects(world.etcd, revision_before, world.etcd.store.revision)
            yield f"Lease {leases} expires, and etcd {effects}." if effects else f"Lease {leases} expires."
        else:
            yield SENTENCES[what].format(who, *map(plain, details))
    has_only_time_passed = [what for what, *_ in world.news] == ["time"]
    if kind == "wait" and has_only_time_passed and world.etcd.deadlines:
        for process in world.processes.values():
            if any(lease.is_kept_alive for lease in process.leases):
                yield f"{process.name} renews its lease in the background."


def _output(world: World) -> Iterator[str]:
    """Yield a sentence about each line that the move has printed or logged."""
    lines = [details for what, *details in world.news if what == "output"]
    for name, verb, text in lines[:MAX_OUTPUT_LINES]:
        yield f"{name} {verb} \u201c{shown(text)}\u201d."
    if len(lines) > MAX_OUTPUT_LINES:
        yield f"The output has {_count(len(lines) - MAX_OUTPUT_LINES, 'more line')}."


def _effects(etcd: Etcd, before: int, after: int) -> str:
    """Describe the changes after one revision, up to another."""
    phrases = []
    for change in etcd.changes:
        if before < change[MOD] <= after:
            verb = "puts" if change[VERSION] else "deletes"
            value = f" = {shown(change[VALUE])}" if change[VALUE] else ""
            phrases.append(f"{verb} {shown(change[KEY])}{value}")
    return _joined(phrases)


def _joined(parts: Sequence[str]) -> str:
    return " and ".join(parts) if len(parts) < 4 else f"{parts[0]} and {len(parts) - 1} more"


def _served(etcd: Etcd, request: Any, response: Any, before: int) -> str:
    """Return what follows a program's name in the sentence about a call that began at revision ``before``."""
    effects = _effects(etcd, before, response.header.revision)
    match request:
        case RangeRequest() if request.range_end:
            return f" reads {shown(request.key)}, and finds {_count(response.count, 'key')}"
        case RangeRequest() if not response.kvs:
            return f" reads {shown(request.key)}, and finds no such key"
        case RangeRequest():
            return f" reads {shown(request.key)}, and finds {shown(response.kvs[0].value) or 'it'}"
        case TxnRequest():
            verdict = "succeeds" if response.succeeded else "finds a condition false"
            return f"'s transaction {verdict}, and {effects or 'changes nothing'}"
        case LeaseGrantRequest():
            return f" gets lease {response.ID}, with a TTL of {response.TTL} s"
        case LeaseRevokeRequest():
            return f" revokes lease {request.ID}{f', which {effects}' if effects else ''}"
        case CompactionRequest():
            return f" discards the history before revision {request.revision}"
    return f" {effects or 'finds nothing to delete'}"
