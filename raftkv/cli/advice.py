"""What to do after an error: the sentence that follows it."""

import re

from raftkv.errors import RaftKvError
from raftkv.lab.cluster.errors import command_hint

_BY_TEXT = (
    (
        "rpc not supported for learner",
        "this member is a learner, which does not serve this request; send it to a voter",
    ),
    ("user name is empty", "authenticate with --user, or with --cert if members run --client-cert-auth"),
    ("root user does not exist", "create that user first: {root}"),
    ("no leader|leader changed", "check which members are running and connected: {status}"),
    ("request timed out|deadline exceeded", "a majority of the members may be down or partitioned: {status}"),
    ("future revision", "that revision does not exist yet; `get -w fields` shows the current revision"),
    ("database space exceeded", "free space: {compaction}, then {defrag}, then {disarm}"),
    ("corrupt cluster", "the members' data differs: compare it with {hashkv}, and remove the outlier"),
    ("too many operations", "the txn has more operations than the members' --max-txn-ops allows"),
    ("unhealthy cluster", "all members must have been connected for a few seconds: {status}"),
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
    """Return advice on what to do about an error, or "" if there is none to add."""
    commands = {name: command_hint(words) for name, words in _VERBS.items()}
    match type(error).__name__:
        case "Unreachable" if "certificate" in str(error) or "TLS" in str(error):
            return ""  # a server is listening, so starting a cluster would not help
        case "Unreachable":
            return f"start a cluster with {command_hint('up')}, or give --endpoints or $RAFTKV_ENDPOINTS"
        case "NoAnswer":
            return f"the member may be busy or paused: {commands['status']}; or raise --command-timeout"
        case "OutcomeUnknown":
            return "read the affected keys to see whether the write took effect before you retry it"
        case "LeaseNotFound":
            return f"it expired, was revoked or never existed; {command_hint('lease list')} lists the leases"
        case "KeyNotFound":
            return "--ignore-value and --ignore-lease need an existing key"
        case "Compacted":
            oldest = getattr(error, "revision", 0)
            return f"the oldest available revision is {oldest}" if oldest else "use a newer revision"
    text = str(error) if isinstance(error, RaftKvError) else ""
    found = (advice for pattern, advice in _BY_TEXT if re.search(pattern, text))
    return next(found, "").format(**commands)
