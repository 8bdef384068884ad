"""What to do after an error: the sentence that follows it."""

import re

from raftkv.errors import RaftKvError
from raftkv.lab.cluster.errors import command_hint

_BY_TEXT = (
    ("rpc not supported for learner", "this member is a learner, which serves nobody yet: ask a voter"),
    ("user name is empty", "say who asks with --user, or a certificate if members have --client-cert-auth"),
    ("root user does not exist", "make that user first: {root}"),
    ("no leader|leader changed", "see who runs and who is seen: {status}"),
    ("request timed out|deadline exceeded", "too few members may run or reach each other: {status}"),
    ("future revision", "that revision is still to come; `get` with -w fields shows the present one"),
    ("database space exceeded", "make room: {compaction}, then {defrag}, then {disarm}"),
    ("corrupt cluster", "members differ: compare them with {hashkv}, and remove the odd one out"),
    ("too many operations", "the members take fewer operations at once: see --max-txn-ops"),
    ("unhealthy cluster", "all members have to be connected for some seconds: {status}"),
)
_VERBS = {
    "status": "endpoint status --cluster -w table",
    "compaction": "compaction REVISION",
    "defrag": "defrag --cluster",
    "disarm": "alarm disarm",
    "hashkv": "endpoint hashkv --cluster",
    "root": "user add root",
}


def advice_for(error: Exception) -> str:
    """Return what the user can do next, "" where the error says it itself or nothing is known."""
    commands = {name: command_hint(words) for name, words in _VERBS.items()}
    match type(error).__name__:
        case "Unreachable" if "certificate" in str(error) or "TLS" in str(error):
            return ""  # somebody is there
        case "Unreachable":
            return (
                f"start a cluster with {command_hint('up')}, "
                "or name one with --endpoints or $RAFTKV_ENDPOINTS"
            )
        case "NoAnswer":
            return f"the member may be busy or stopped: {commands['status']}; --command-timeout waits longer"
        case "OutcomeUnknown":
            return "read what it was to change before you write again"
        case "LeaseNotFound":
            return f"it has ended, or never was; {command_hint('lease list')} prints those there are"
        case "KeyNotFound":
            return "only a key that is there can keep its value or its lease"
        case "Compacted":
            oldest = getattr(error, "revision", 0)
            return f"the oldest revision that is left is {oldest}" if oldest else "ask for a newer revision"
    text = str(error) if isinstance(error, RaftKvError) else ""
    found = (advice for pattern, advice in _BY_TEXT if re.search(pattern, text))
    return next(found, "").format(**commands)
