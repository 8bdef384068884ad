"""Normalises the parts of a response that may differ between the systems, each with its reason.

Everything else is compared byte for byte. That includes the cluster and member ids, which derive from the
advertised URLs that both members share.
"""

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

from tests.differential import reference


class Rule(NamedTuple):
    """A substitution applied to response bodies before they are compared."""

    pattern: str
    replacement: str | Callable[[re.Match[str]], str]
    reason: str


OWN_SIZE = "etcd counts bbolt pages; raftkv counts the bytes of keys, values and their history"
OWN_LOG = "each system adds its own entries (name, version) to the log"
SINCE_3_6 = "raftkv also sends the fields that etcd 3.6 added"

TIME = "time passes between requests, so a TTL is only checked against the granted one"


def _left(match: re.Match[str]) -> str:
    left, granted = int(match[1] or "0"), int(match[2])
    went_on = granted - SLOWEST_SECONDS <= left <= granted
    return f'"TTL":"left","grantedTTL":"{granted}"' if went_on else match[0]


def _sorted(match: re.Match[str]) -> str:
    return f'"keys":[{",".join(sorted(match[1].split(",")))}]'


SLOWEST_SECONDS = 15

PATCH_RELEASE = Rule(r"\b3\.5\.[1-9]\d*\b", "3.5.N", "the reference may be any release of etcd 3.5")

BODY: tuple[Rule, ...] = (
    PATCH_RELEASE,
    Rule(r"(at input byte \d+): encode keys and values[^\"]*", r"\1", "raftkv adds advice on base64"),
    Rule(r'("dbSize(?:InUse)?"):"\d+"', r'\1:"N"', OWN_SIZE),
    Rule(r'("raft(?:Applied)?Index"):"\d+"', r'\1:"N"', OWN_LOG),
    Rule(r'(?:"TTL":"(\d+)",)?"grantedTTL":"(\d+)"', _left, TIME),
    Rule(r'"keys":\[([^]]*)\]', _sorted, "etcd lists the keys of a lease in no fixed order"),
    Rule(r'("hash"):\d+', r"\1:N", "each system hashes its own storage format"),
    Rule(
        r"(?s)^\n(?:etcd|raftkv) received your request, but the Host header was unrecognized.*",
        "a help text",
        "the help text names the program and its flags",
    ),
    Rule(r',"storageVersion":"3.5.0","dbSizeQuota":"-?\d+","downgradeInfo":\{\}', "", SINCE_3_6),
    Rule(r',"hash_revision":"-?\d+"', "", SINCE_3_6),
    Rule(r',"storage":"3.5.0"', "", SINCE_3_6),
    Rule(r',"raftkv":"[^"]+"', "", "in /version, raftkv adds its own version to that of the API"),
)

REVISIONS = ("revision", "create_revision", "mod_revision", "compact_revision", "rev")
REVISIONS_REASON = (
    "relative to the start of the case, so that one differing case does not affect all later ones"
)
_REVISION = re.compile(rf'("(?:{"|".join(REVISIONS)})"):"(-?\d+)"')

_MEMBERS = re.compile(r'"members":\[([^{}]*(?:\{[^{}]*\},?)*)\]')
MEMBERS_REASON = "an added member's id depends on the time, so cases that save an id sort the member list"


def in_order(text: str) -> str:
    """Sort member lists, ignoring the ids."""
    return _MEMBERS.sub(_in_order, text)


def _in_order(match: re.Match[str]) -> str:
    members: list[str] = re.findall(r"{[^{}]*}", match[1])
    members.sort(key=lambda member: member.split(",", 1)[1])
    return f'"members":[{",".join(members)}]'


SAVED_REASON = "an id that the server chooses, for a lease or an added member, is replaced by its name"

HEADERS: dict[str, str] = {
    "date": "the time",
    "server": "raftkv names itself; etcd does not",
    "content-length": "only checked against the length of the body, which is compared separately",
}

LONG_BYTES = 2048
LONG_REASON = (
    "Go's server sends a longer body in chunks; raftkv sends a Content-Length if it encodes it in one step"
)


HEAD_REASON = "a response to HEAD may give the length of the body (RFC 9110 §8.6); Go's does not"


REFUSED_REASON = "a refused stream is one short response, which etcd sends chunked or with a length"


def headers(pairs: list[tuple[str, str]], size: int | None, method: str = "POST") -> tuple[str, ...]:
    """Return the normalised header lines, sorted. ``size`` is the body's length, or None for a stream."""
    pairs = [(name, value) for name, value in pairs if name.lower() not in reference.ignored_headers()]
    kept = [(name, value) for name, value in pairs if name.lower() not in HEADERS]
    lengths = [value for name, value in pairs if name.lower() == "content-length"]
    if method == "HEAD":
        lengths = []
    if size is not None and size > LONG_BYTES:
        kept = [(name, value) for name, value in kept if name.lower() != "transfer-encoding"]
        lengths = [length for length in lengths if length != str(size)]
    told = ["of the body" if length == str(size) else length for length in lengths]
    return tuple(
        sorted(f"{name}: {value}" for name, value in [*kept, *(("Content-Length", it) for it in told)])
    )


def stream_headers(status: int, pairs: list[tuple[str, str]]) -> tuple[str, ...]:
    """Return the header lines of a stream, sorted."""
    framing = () if status == 200 else ("content-length", "transfer-encoding")
    return headers([(name, value) for name, value in pairs if name.lower() not in framing], None)


def body(text: str, base: int, saved: Mapping[str, str]) -> str:
    """Return a normalised response body, with revisions relative to ``base``."""
    text = reference.as_released(text)
    for rule in BODY:
        text = re.sub(rule.pattern, rule.replacement, text)
    text = in_order(text) if saved else text
    for name, value in saved.items():
        text = re.sub(rf"(?<![0-9A-Za-z]){re.escape(value)}(?![0-9A-Za-z])", f"<{name}>", text)
    return (
        _REVISION.sub(lambda match: f'{match[1]}:"{relative(int(match[2]), base)}"', text) if base else text
    )


def relative(revision: int, base: int) -> str:
    return f"r{revision - base:+}" if revision > 0 else str(revision)
