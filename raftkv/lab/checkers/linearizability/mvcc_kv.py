"""Sequential model of the multi-version store of etcd and raftkv.

The table has each operation's input and its result. The output is always ``(revision, result)``.

====================================  ===================================================
``("get", key)``                      a ``Kv``, or None if absent
``("put", key, value)``               None
``("delete", key)``                   the number of keys deleted: 0 or 1
``("txn", compares, then, orelse)``   ``(succeeded, (result of each request, ...))``
====================================  ===================================================

``compares`` is a tuple of ``(key, mod_revision)``, with 0 for an absent key. If all of them hold, ``then`` is
executed, otherwise ``orelse``. Both are tuples of gets, puts and deletes, and each request sees the effects
of the earlier ones. ``revision`` is the store's revision after the operation (etcd's ``header.revision``), or
None if it should not be checked. Each operation that changes something increments it; deleting an absent key
changes nothing.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.models import REFUSED

OTHERS = "(others)"
"""Placeholder key for the writes of other workloads."""


class Kv(NamedTuple):
    """A key's value, revisions and version: etcd's KeyValue without the key."""

    value: Hashable
    create_revision: int
    mod_revision: int
    version: int


Request = tuple[Any, ...]
Changes = dict[Hashable, Kv | None]
Get = Callable[[Hashable], Kv | None]


def apply(get: Get, revision: int, request: Request) -> tuple[Changes, Any]:
    """Return the changes that a request makes at ``revision``, and its result. ``get`` reads the state."""
    match request:
        case ("get", key):
            return {}, get(key)
        case ("put", key, value):
            return {key: _put(get(key), value, revision)}, None
        case ("delete", key):
            if get(key) is None:
                return {}, 0
            return {key: None}, 1
    _txn, compares, then, orelse = request
    succeeded = all(mod_revision_of(get(key)) == mod_revision for key, mod_revision in compares)
    return _apply_all(get, revision, then if succeeded else orelse, succeeded=succeeded)


def _put(before: Kv | None, value: Hashable, revision: int) -> Kv:
    if before is None:
        create_revision, version = revision, 1
    else:
        create_revision, version = before.create_revision, before.version + 1
    return Kv(value, create_revision, revision, version)


def mod_revision_of(kv: Kv | None) -> int:
    """Return a key's mod_revision, which is 0 if the key does not exist."""
    return 0 if kv is None else kv.mod_revision


def _apply_all(
    get: Get, revision: int, requests: tuple[Request, ...], *, succeeded: bool
) -> tuple[Changes, Any]:
    """Execute a branch of a txn. Each request sees the changes of those before it."""
    changes: Changes = {}

    def seen(key: Hashable) -> Kv | None:
        return changes[key] if key in changes else get(key)

    results = []
    for request in requests:
        changed, result = apply(seen, revision, request)
        changes.update(changed)
        results.append(result)
    return changes, (succeeded, tuple(results))


def done_requests(operation: Operation) -> tuple[Request, ...]:
    """Return the gets, puts and deletes that a successful operation executed, including those in a txn."""
    if operation.name != "txn":
        return (operation.input,)
    succeeded, _results = result_of(operation)
    return branch_of(operation.input, succeeded=succeeded)


def branch_of(txn: Request, *, succeeded: bool) -> tuple[Request, ...]:
    """Return the requests that a txn executes if its compares succeeded, or if they did not."""
    _name, _compares, then, orelse = txn
    branch: tuple[Request, ...] = then if succeeded else orelse
    return branch


def puts_in(requests: Iterable[Request]) -> list[tuple[Hashable, Hashable]]:
    """Return the key and the value of each put among some gets, puts and deletes."""
    puts = []
    for request in requests:
        match request:
            case ("put", key, value):
                puts.append((key, value))
    return puts


def possible_requests(request: Request) -> tuple[Request, ...]:
    """Return the gets, puts and deletes that a request may execute: for a txn, those of both branches."""
    match request:
        case ("txn", _, then, orelse):
            return (*then, *orelse)
    return (request,)


def result_of(operation: Operation) -> Any:
    """Return an operation's output without the revision."""
    output: Any = operation.output
    _revision, result = output
    return result


def revision_of(operation: Operation) -> int | None:
    """Return the revision in a successful operation's response, or None."""
    output: Any = operation.output
    revision: int | None = output[0]
    return revision


def changes_state(operation: Operation) -> bool:
    """Return whether a successful operation created a revision, judging by its response."""
    name = operation.name
    if name == "get":
        return False
    if name == "put":
        return True
    if name == "delete":
        return bool(result_of(operation))
    _succeeded, results = result_of(operation)
    for (name, *_arguments), result in zip(done_requests(operation), results, strict=True):
        if name == "put" or (name == "delete" and result):  # a delete's result counts the keys deleted
            return True
    return False


def is_placeholder(operation: Operation) -> bool:
    """Return whether an operation stands for another workload's revision. It spans the whole history."""
    return operation.input[:2] == ("put", OTHERS)


def could_change(request: Request) -> bool:
    """Return whether the request changes at least one possible state."""
    return any(name != "get" for name, *_arguments in possible_requests(request))


class _State(NamedTuple):
    """A revision and the existing keys, sorted by their repr."""

    revision: int
    keys: tuple[tuple[Hashable, Kv], ...]


class MvccKv:
    """Model of the whole store. Revisions order all keys, so keys cannot be checked separately."""

    name = "mvcc-kv"
    operations = ("get", "put", "delete", "txn")

    def __init__(self, initial_revision: int = 1) -> None:
        self.initial_revision = initial_revision
        self.initial = _State(initial_revision, ())

    def step(self, state: _State, operation: Operation) -> Hashable:
        """Apply one operation to the whole store."""
        before: Mapping[Hashable, Kv] = dict(state.keys)
        changes, result = apply(before.get, state.revision + 1, operation.input)
        revision = state.revision + 1 if changes else state.revision
        if operation.outcome is Outcome.OK:
            is_wrong_revision = revision_of(operation) not in (None, revision)
            if is_wrong_revision or result_of(operation) != result:
                return REFUSED
        if not changes:
            return state
        after = {**before, **changes}
        existing = {key: kv for key, kv in after.items() if kv is not None}
        return _State(revision, tuple((key, existing[key]) for key in sorted(existing, key=repr)))

    def observes(self, operation: Operation) -> bool:
        """Return whether the operation is known to have changed nothing."""
        if operation.outcome is Outcome.OK:
            return not changes_state(operation)
        return not could_change(operation.input)

    def part(self, _operation: Operation) -> Hashable:
        """Return None: all operations depend on each other."""
        return None

    def leads_to(self, state: _State, observation: Operation) -> bool:
        """Return whether the state's revision is at most the observed one."""
        reported = revision_of(observation)
        return reported is None or state.revision <= reported

    def sets(self, _operation: Operation, _observation: Operation) -> bool:
        """Return False: no operation restores an earlier revision."""
        return False
