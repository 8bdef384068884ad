"""Words for the operations whose requests or answers are tuples of numbers, with a label for each.

These are the operations of mvcc-kv, leases, locks and elections. Their shapes tell them apart.
"""

from typing import Any

from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.values import show_name

NO_LEASE = "no such lease"


def as_display(text: bytes | None) -> str:
    """Format a key or value; None becomes "nothing"."""
    return "nothing" if text is None else text.decode("utf-8", "backslashreplace")


def describe(operation: Operation) -> str:
    """Format an operation on a lease, lock or election, with its process, its answer and its times."""
    request = f"process {operation.process}: {request_words(operation)}"
    if operation.outcome is Outcome.UNKNOWN or operation.returned is None:
        return f"{request}, called at {operation.call:.3f} s and never answered"
    answer = answer_words(operation) or operation.outcome.value
    return f"{request} -> {answer}; from {operation.call:.3f} to {operation.returned:.3f} s"


def request_words(operation: Operation) -> str | None:
    """Return the request of an operation on a lease, lock or election, or None for another one."""
    match operation.input:
        case ("grant", int(lease), int(ttl)):
            return f"grant lease {lease} for {ttl} s"
        case ("keepalive" | "revoke" | "timetolive" as name, int(lease)):
            return f"{name} lease {lease}"
        case ("put", bytes(key), bytes(value), int(lease)):
            return f"put {as_display(key)} {as_display(value)} {_with_lease(lease)}"
        case ("update", bytes(lock), int(token), bytes(resource), int(seen), bytes(value)):
            update = f"update {as_display(resource)} of revision {seen} to {as_display(value)}"
            return f"{update} with token {token} of {as_display(lock)}"
        case (name, bytes(), *arguments):
            words = [f"token {one}" if isinstance(one, int) else as_display(one) for one in arguments]
            return " ".join([name, as_display(operation.key), *words])
    return None


def answer_words(operation: Operation) -> str | None:
    """Return the answer to a successful operation, or None if it is a plain value that needs no label."""
    if operation.outcome is not Outcome.OK:
        return None
    match operation.input:
        case ("grant" | "keepalive" | "revoke" | "timetolive", int(), *_) | ("put", bytes(), bytes(), int()):
            return _of_lease(operation.name, operation.output)
        case (_, bytes(), *_):
            return _of_key(operation.name, operation.output)
    return _of_store(operation.input, operation.output)


def _with_lease(lease: int) -> str:
    return f"with lease {lease}" if lease else "without a lease"


def _at(revision: int | None, words: str = "ok") -> str:
    return f"{words}, at revision {revision}" if revision else words


def _of_lease(name: str, output: Any) -> str | None:
    match name, output:
        case "grant" | "keepalive", (int(revision), int(ttl)):
            return _at(revision, f"TTL {ttl} s" if ttl > 0 else NO_LEASE)
        case "timetolive", (int(revision), int(left), int(granted)):
            return _at(revision, f"{left} s left of {granted} s" if granted > 0 else NO_LEASE)
        case "revoke" | "put", (int(revision),):
            return _at(revision) if revision else NO_LEASE
    return None


def _of_key(name: str, output: Any) -> str | None:
    """Return the answer about a leased key, a lock or an election."""
    match name, output:
        case "get", (revision, (value, mod_revision, lease)):
            words = f"{as_display(value)} since revision {mod_revision}, {_with_lease(lease)}"
        case "get" | "leader", (revision, None):
            words = "no such key" if name == "get" else "no leader"
        case "delete", (revision, count):
            words = f"{count} deleted"
        case "acquire", (revision, _, token):
            words = f"held with token {token}"
        case "campaign", (_, token):
            return f"elected with token {token}"
        case "update" | "proclaim", (revision, succeeded):
            words = "ok" if succeeded else "refused"
        case "leader", (revision, leader):
            words = _leader(*leader)
        case "observe", leaders:
            return ", then ".join(_leader(*one) for one in leaders) or "no leader"
        case _, (revision,):
            words = "ok"
        case _:
            return "ok"
    return _at(revision, words)


def _leader(_key: bytes, token: int, mod_revision: int, value: bytes) -> str:
    return f"token {token} leads with value {as_display(value)} since revision {mod_revision}"


def _of_store(request: tuple[Any, ...], output: Any) -> str | None:
    """Return the answer of mvcc-kv: whether it compared equal, its revision, and what it has found."""
    match request, output:
        case ("txn", _, then, orelse), (revision, (bool(succeeded), results)):
            done = list(zip(then if succeeded else orelse, results, strict=True))
        case (("get" | "delete", _), (int(revision), result)) | (
            ("put", _, _),
            (int(revision), None as result),
        ):
            succeeded, done = True, [(request, result)]
        case _:
            return None
    found = []
    for (name, key, *_), result in done:
        if name == "get" and result is not None:
            value, _create_revision, mod_revision, _version = result
            found.append(f"{show_name(key)} is {show_name(value)} since revision {mod_revision}")
        elif name != "put" and not result:
            found.append(f"no {show_name(key)}")
    return ", ".join([_at(revision, "ok" if succeeded else "no"), *found])
