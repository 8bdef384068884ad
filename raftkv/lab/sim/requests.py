"""The requests that a script may contain, by workload. The manual's page on scripts explains them."""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.api.text import MAX_PADDING_BYTES, REQUESTS, parse_request
from raftkv.lab.workloads import append, bank, kv, lease, register, watch
from raftkv.lab.workloads.mixed import MixedWorkload
from raftkv.lab.workloads.port import OperationWords
from raftkv.text.durations import parse_duration

MAX_TTL_SECONDS = 45
"""Limit on a TTL in the lease workload, whose final operations wait for expiry. A longer one is rejected."""

_LOCK = ("acquire TTL", "update V SECONDS", "keep", "release")
_SESSIONS = (
    "stall SECONDS",
    "close",
    "slow SECONDS",
    "hold TTL SECONDS",
    "lock TTL SECONDS release|abandon|lapse",
    "campaign TTL SECONDS release|abandon|lapse",
    "observe",
)

FORMS: dict[str, Sequence[str]] = {
    "kv": (
        "get K", "put K V", "delete K", "cas K V", "move K K V", "scan K...", "list K...", "past K", "compact"
    ),
    "register": ("read K", "write K V", "cas K V"),
    "append": ("txn r:K|a:K:N...",),
    "rw-register": ("txn r:K|w:K:N...",),
    "set": ("add N", "insert N", "read"),
    "bank": ("transfer ACCOUNT ACCOUNT N", "read", "audit"),
    "counter": ("add N", "read"),
    "watch": (
        "change K=V|K...",
        "compact",
        "watch K*|K now|first|past|future|resume SECONDS [prev|progress|fragment|noput|nodelete|slow...]",
        "catch-up K*|K",
    ),
    "lease": (
        "grant N TTL", "keepalive N", "revoke N", "ttl N", "put K V N", "get K", "delete K", "rest SECONDS"
    ),
    "lock": _LOCK,
    "unfenced": _LOCK,
    "election": ("campaign V TTL", "proclaim V", "keep", "resign", "leader", "observe SECONDS"),
    **dict.fromkeys(API_WORKLOADS, _SESSIONS),
}  # fmt: skip
"""Capitals are ``ARGUMENTS``, ``|`` separates choices, and the last word may be repeated or optional."""

PREFIXES = {
    "kv": kv.PREFIX,
    "register": register.PREFIX,
    "append": append.PREFIX,
    "watch": watch.PREFIX,
    "lease": lease.PREFIX,
}
"""The first letter of each workload's keys in a mixed run, where their checks must not see each other's."""


class Argument(NamedTuple):
    """What an argument must be: in words, and as a test."""

    meaning: str
    accepts: Callable[[str], object]


def _up_to(limit: int) -> Callable[[str], bool]:
    return lambda word: word.isdecimal() and len(word) <= len(str(limit)) and int(word) <= limit


def _is_padded(word: str) -> bool:
    _, star, size = word.partition("*")
    return not star or _up_to(MAX_PADDING_BYTES)(size)


ARGUMENTS = {
    "K": Argument("a key", lambda word: word != "*"),
    "V": Argument("a value", bool),
    "N": Argument("a whole number from 0", _up_to(2**63 - 1)),
    "TTL": Argument("whole seconds", _up_to(2**63 - 1)),
    "SECONDS": Argument("a duration such as 1.5 or 500ms", lambda word: parse_duration(word) is not None),
    "ACCOUNT": Argument(f"{bank.NAMES[0]} to {bank.NAMES[-1]}", bank.NAMES.__contains__),
}

NARROWER = {
    "kv": {"V": Argument(f"a value, which '*' may pad to at most {MAX_PADDING_BYTES}", _is_padded)},
    "lease": {"TTL": Argument(f"whole seconds up to {MAX_TTL_SECONDS}", _up_to(MAX_TTL_SECONDS))},
}
"""The arguments that one workload restricts further."""

_NAME = re.compile("[A-Z]+")


def check_request(workload: str, words: OperationWords) -> None:
    """Raise ConfigError unless the words are a request of the workload."""
    is_mixed = workload == MixedWorkload.name
    if is_mixed:
        workload, words = words[0], words[1:]
        if workload not in MixedWorkload.parts or not words:
            raise ConfigError(f"write one of {', '.join(MixedWorkload.parts)}, and then its request")
    arguments = ARGUMENTS | NARROWER.get(workload, {})
    if is_mixed and (prefix := PREFIXES.get(workload)):
        arguments["K"] = Argument(f"a key that starts with {prefix!r}", lambda word: word.startswith(prefix))
    forms = {form.split()[0]: form for form in FORMS[workload]}
    verbs = [*REQUESTS, *forms] if workload in API_WORKLOADS else list(forms)
    if words[0] not in verbs:
        raise ConfigError(f"{words[0]!r} is not a request of workload {workload}; use {', '.join(verbs)}")
    if (form := forms.get(words[0])) is None:
        parse_request(words, 0)
    elif not _fits(form.split(), words, arguments):
        legend = [f"{name} is {arguments[name].meaning}" for name in dict.fromkeys(_NAME.findall(form))]
        raise ConfigError("; ".join([f"write this request as '{form}'", *legend]))
    elif words[0] in ("move", "transfer") and words[1] == words[2]:
        raise ConfigError(f"{words[0]} needs a target other than its source")


def _fits(form: list[str], words: OperationWords, arguments: dict[str, Argument]) -> bool:
    if "..." in form[-1]:
        repeats = max(len(words) - len(form) + 1, 0 if form[-1].startswith("[") else 1)
        form = [*form[:-1], *[form[-1].strip("[.]")] * repeats]
    return len(form) == len(words) and all(
        any(_is_like(choice, word, arguments) for choice in choices.split("|"))
        for choices, word in zip(form, words, strict=True)
    )


def _is_like(choice: str, word: str, arguments: dict[str, Argument]) -> bool:
    """Return whether a word is a choice such as ``a:K:N``, with valid arguments in place of the names."""
    found = re.fullmatch(_NAME.sub("(.+?)", re.escape(choice)), word)
    names = _NAME.findall(choice)
    return found is not None and all(arguments[name].accepts(found[at]) for at, name in enumerate(names, 1))
