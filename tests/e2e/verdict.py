"""Checks a cluster's final content against the history that its clients recorded.

Each check returns one message per violation, so an empty list means that it passed.
"""

import base64
from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

from tests.e2e.traffic import COUNTERS, Attempt

MAX_SHOWN = 20


class Pair(NamedTuple):
    """A key's value, version and revisions."""

    value: str
    version: int
    created: int
    modified: int


Content = dict[str, Pair]


def content_of(pairs: Sequence[dict[str, Any]]) -> Content:
    """Decode the key-value pairs of a range response."""
    return {
        base64.b64decode(pair["key"]).decode(): Pair(
            base64.b64decode(pair.get("value", "")).decode(),
            int(pair["version"]),
            int(pair["create_revision"]),
            int(pair["mod_revision"]),
        )
        for pair in pairs
    }


def violations(attempts: Sequence[Attempt], content: Content, revision: int) -> list[str]:
    """Return the violations found by all checks."""
    return [
        *check_puts(attempts, content),
        *check_counters(attempts, content),
        *check_revisions(attempts, content, revision),
    ]


def check_puts(attempts: Sequence[Attempt], content: Content) -> list[str]:
    """Check the keys u/..., each of which was put at most once and then deleted at most once."""
    puts = {attempt.key: attempt for attempt in attempts if attempt.kind == "put"}
    deletes = {attempt.key: attempt for attempt in attempts if attempt.kind == "delete"}
    found = []
    for key, attempt in puts.items():
        pair, delete = content.get(key), deletes.get(key)
        if (
            attempt.outcome == "acknowledged"
            and pair is None
            and (delete is None or delete.outcome == "refused")
        ):
            found.append(f"lost: {key}, acknowledged at revision {attempt.revision}")
        if attempt.outcome == "refused" and pair is not None:
            found.append(f"from nowhere: {key}, which was never sent")
        if pair is not None and delete is not None and delete.outcome == "acknowledged":
            found.append(f"back again: {key}, whose delete was acknowledged at revision {delete.revision}")
        if pair is not None:
            found += check_pair(key, attempt, pair)
    unknown = [key for key in content if key.startswith("u/") and key not in puts]
    return found + [f"from nowhere: {key}, which nobody wrote" for key in unknown]


def check_pair(key: str, attempt: Attempt, pair: Pair) -> list[str]:
    """Compare a stored pair with the single write that created it."""
    found = []
    if pair.version != 1 or pair.created != pair.modified:
        found.append(f"doubled: {key} was written once, and has version {pair.version}")
    if attempt.outcome == "acknowledged" and pair.modified != attempt.revision:
        found.append(f"moved: {key}, acknowledged at {attempt.revision}, is at {pair.modified}")
    if pair.value != attempt.value:
        found.append(f"changed: {key} is {pair.value[:40]!r}, not {attempt.value[:40]!r}")
    return found


def check_counters(attempts: Sequence[Attempt], content: Content) -> list[str]:
    """Check that a counter with the value N has exactly one receipt for each of 1 to N."""
    found = []
    receipts = {key: pair for key, pair in content.items() if key.startswith("c/")}
    for counter in (f"r/{number}" for number in range(COUNTERS)):
        numbers = sorted(
            int(pair.value.rpartition(":")[2])
            for pair in receipts.values()
            if pair.value.startswith(f"{counter}:")
        )
        stands = int(content[counter].value) if counter in content else 0
        version = content[counter].version if counter in content else 0
        if numbers != list(range(1, stands + 1)) or version != stands:
            found.append(f"{counter} stands at {stands} (version {version}), its receipts at {numbers[-5:]}")
    for attempt in attempts:
        if attempt.kind == "raise":
            found += check_increment(attempt, receipts.get(attempt.key))
    return found


def check_increment(attempt: Attempt, receipt: Pair | None) -> list[str]:
    """Compare an attempted increment with its receipt."""
    if attempt.outcome == "acknowledged" and attempt.number:
        if receipt is None:
            return [f"lost: {attempt.key}, acknowledged at revision {attempt.revision}"]
        return check_pair(attempt.key, attempt, receipt)
    if receipt is None:
        return []
    if attempt.outcome == "unknown":
        return check_pair(attempt.key, attempt, receipt)
    return [f"from nowhere: {attempt.key}, whose txn did not succeed"]


def check_revisions(attempts: Sequence[Attempt], content: Content, revision: int) -> list[str]:
    """Check that revisions never decrease in real time, and that each write has its own."""
    found = []
    answered = [attempt for attempt in attempts if attempt.revision]
    newest = max((attempt.revision for attempt in answered), default=0)
    if newest > revision:
        found.append(f"revision {newest} was acknowledged, and the members are at {revision}")
    by_end = sorted(answered, key=lambda attempt: attempt.ended)
    seen, place = 0, 0
    for attempt in sorted(answered, key=lambda attempt: attempt.started):
        while by_end[place].ended < attempt.started:
            seen = max(seen, by_end[place].revision)
            place += 1
        if attempt.revision < seen + has_written(attempt):
            found.append(f"back: {attempt.kind} {attempt.key} at {attempt.revision} after {seen} was seen")
    owners = Counter(pair.modified for key, pair in content.items() if not key.startswith("r/"))
    return found + [f"{count} writes share revision {r}" for r, count in owners.items() if count > 1]


def has_written(attempt: Attempt) -> bool:
    """Return whether the request created a new revision."""
    return attempt.kind in ("put", "delete") or (attempt.kind == "raise" and attempt.number > 0)


def differences(contents: dict[str, tuple[int, Content]]) -> list[str]:
    """Compare the revision and the content of all members with the first one's."""
    (first, (revision, pairs)), *others = contents.items()
    found = []
    for name, (other_revision, other_pairs) in others:
        if other_revision != revision:
            found.append(f"{name} is at revision {other_revision}, {first} at {revision}")
        keys = sorted(
            key for key in pairs.keys() | other_pairs.keys() if pairs.get(key) != other_pairs.get(key)
        )
        found += [f"{key}: {first} has {pairs.get(key)}, {name} {other_pairs.get(key)}" for key in keys]
    return found


def shown(found: Sequence[str]) -> str:
    """Join violations into one text, truncated if there are many."""
    more = len(found) - MAX_SHOWN
    return "\n".join([*found[:MAX_SHOWN], *([f"... and {more} more"] if more > 0 else [])])
