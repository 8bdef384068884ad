"""Short descriptions of requests and faults."""

from collections.abc import Mapping

from raftkv.lab.checkers.linearizability.mvcc_kv import Kv
from raftkv.server.api.debug.wording import shortened


def answer_text(answer: object) -> str:
    """Summarize a response, given as (revision, result) as in a history."""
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
    """Describe a fault like its scenario line, without the time."""
    lasting = f" for {seconds:g} s" if seconds else ""
    return f"{kind} {' '.join(words)}".strip() + lasting


CRASHES: Mapping[str, str] = {
    "": "killed: written data survives",
    "nothing": "power loss: unsynced data is lost",
    "all": "power loss: all written data survives",
    "prefix": "power loss: the first unsynced writes survive",
    "torn": "power loss: unsynced data survives up to some byte",
    "sectors": "power loss: some unsynced sectors survive",
}
"""The description of each crash outcome."""
