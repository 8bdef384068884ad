"""Short texts for what happens in a run: clients' requests and faults."""

from collections.abc import Mapping

from raftkv.lab.checkers.linearizability.mvcc_kv import Kv
from raftkv.server.api.debug.wording import shortened


def member_name(node_id: int) -> str:
    """Return the name of a member in scenarios; "" for nobody."""
    return f"n{node_id}" if node_id else ""


# ---------------------------------------------------------------- clients and faults


def answer_text(answer: object) -> str:
    """Return the answer to a request, in short; (revision, result) as in a history."""
    match answer:
        case (int(revision), result):
            found = _result(result)
            return shortened(f"{found}, revision {revision}" if found else f"revision {revision}")
    return ""


def _result(result: object) -> str:
    match result:
        case Kv():
            return f"{result.value} (modified at {result.mod_revision})"
        case (bool(succeeded), tuple(results)):
            parts = ", ".join(_result(one) for one in results if one is not None)
            return " ".join(part for part in ("done" if succeeded else "not equal", parts) if part)
        case bool():
            return "done" if result else "not done"
        case int(deleted):
            return f"{deleted} deleted"
    return ""


def fault_text(kind: str, words: tuple[str, ...], seconds: float) -> str:
    """Return a fault as its line in a scenario has it, without the time."""
    lasting = f" for {seconds:g} s" if seconds else ""
    return f"{kind} {' '.join(words)}".strip() + lasting


CRASHES: Mapping[str, str] = {
    "": "killed: what was written stays",
    "nothing": "power lost: nothing that was not synced stays",
    "all": "power lost: all that was written stays",
    "prefix": "power lost: a part of what was not synced stays",
    "torn": "power lost: what was not synced stays up to some byte",
    "sectors": "power lost: some sectors of what was not synced stay",
}
"""What the ways to crash mean."""
