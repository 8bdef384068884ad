"""The script form of API requests: a verb, and the fields by their names in the schema.

``txn compare{ key=a target=mod mod_revision=@-2 } success{ request_put{ key=a value=v1 prev_kv } }``

A flag is its bare name, and a repeated field is given several times. Bytes are percent-encoded (``%00``).
``@``, ``@-2`` and ``@+1`` are relative to the highest revision that any client has seen. ``*N`` after a value
pads it to N bytes. The words ``as=``, ``token=``, ``timeout=`` and ``require-leader`` are metadata.
"""

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any
from urllib.parse import unquote_to_bytes

from raftkv.errors import ConfigError
from raftkv.lab.sim.scenario import parse_seconds
from raftkv.lab.sim.world.calls import NO_METADATA, Metadata
from raftkv.lab.workloads.port import OperationWords
from raftkv.schema import auth, kv, lease, maintenance, watch
from raftkv.schema.base import FieldSpec, Kind, fields_of

REQUESTS: dict[str, type] = {
    "range": kv.RangeRequest,
    "put": kv.PutRequest,
    "delete": kv.DeleteRangeRequest,
    "txn": kv.TxnRequest,
    "compact": kv.CompactionRequest,
    "grant": lease.LeaseGrantRequest,
    "revoke": lease.LeaseRevokeRequest,
    "keepalive": lease.LeaseKeepAliveRequest,
    "ttl": lease.LeaseTimeToLiveRequest,
    "leases": lease.LeaseLeasesRequest,
    "alarm": maintenance.AlarmRequest,
    "status": maintenance.StatusRequest,
    "hash": maintenance.HashRequest,
    "hashkv": maintenance.HashKVRequest,
    "defragment": maintenance.DefragmentRequest,
    "backup": maintenance.SnapshotRequest,
    "login": auth.AuthenticateRequest,
    "auth-enable": auth.AuthEnableRequest,
    "auth-disable": auth.AuthDisableRequest,
    "auth-status": auth.AuthStatusRequest,
    "user-add": auth.AuthUserAddRequest,
    "user-get": auth.AuthUserGetRequest,
    "user-list": auth.AuthUserListRequest,
    "user-delete": auth.AuthUserDeleteRequest,
    "user-password": auth.AuthUserChangePasswordRequest,
    "user-grant": auth.AuthUserGrantRoleRequest,
    "user-revoke": auth.AuthUserRevokeRoleRequest,
    "role-add": auth.AuthRoleAddRequest,
    "role-get": auth.AuthRoleGetRequest,
    "role-list": auth.AuthRoleListRequest,
    "role-delete": auth.AuthRoleDeleteRequest,
    "role-grant": auth.AuthRoleGrantPermissionRequest,
    "role-revoke": auth.AuthRoleRevokePermissionRequest,
    "watch": watch.WatchCreateRequest,
    "cancel": watch.WatchCancelRequest,
    "progress": watch.WatchProgressRequest,
}
"""The request class of each verb."""

MAX_DEPTH = 100
"""Limit on the nesting of braces. A deeper request is rejected."""

MAX_TIMEOUT_SECONDS = 3600
"""Limit on ``timeout=``. A longer one is rejected."""

MAX_PADDING_BYTES = 16 << 20
"""Limit on ``*N``. A longer value is rejected."""


@cache
def specs_of(cls: type) -> dict[str, FieldSpec]:
    """Return the fields of a message class by name."""
    return {spec.name: spec for spec in fields_of(cls)}


def is_metadata(word: str) -> bool:
    """Return whether a word is about the call, and so is not a field of its request."""
    return word.startswith(("as=", "token=", "timeout=")) or word == "require-leader"


def parse_metadata(words: OperationWords, tokens: Mapping[str, str]) -> Metadata:
    """Return the metadata among ``words``. ``tokens`` has those of the users. Raises ConfigError."""
    metadata = NO_METADATA
    for word in filter(is_metadata, words):
        name, _, value = word.partition("=")
        if name == "as":
            metadata = metadata._replace(user=value, token="")
        elif name == "token":
            metadata = metadata._replace(user=value, token=tokens.get(value, ""))
        elif name == "timeout":
            if not 0 <= (seconds := parse_seconds(value)) <= MAX_TIMEOUT_SECONDS:
                raise ConfigError(f"{word!r}: give a timeout from 0 to {MAX_TIMEOUT_SECONDS} seconds")
            metadata = metadata._replace(timeout_seconds=seconds)
        else:
            metadata = metadata._replace(needs_leader=True)
    return metadata


def parse_request(words: OperationWords, revision: int) -> Any:
    """Build the request that ``words`` describe; ``@`` stands for ``revision``. Raises ConfigError."""
    verb, *fields = words
    if verb not in REQUESTS:
        raise ConfigError(f"unknown operation {verb!r}; the requests are {', '.join(REQUESTS)}")
    request = REQUESTS[verb]()
    messages = [request]  # a stack: the request, and the sub-messages whose braces are open
    for word in fields:
        if word == "}":
            messages.pop()
        elif not is_metadata(word):
            messages += _set_field(messages[-1], word, revision)
        if not 0 < len(messages) <= MAX_DEPTH:
            break
    if len(messages) != 1:
        raise ConfigError(f"the braces do not match, or are nested more than {MAX_DEPTH} deep")
    return request


def _set_field(message: Any, word: str, revision: int) -> list[Any]:
    """Set the field that a word names. Return a list with the sub-message that it opens, if any."""
    name, _, text = word.removesuffix("{").partition("=")
    specs = specs_of(message.__class__)
    if (spec := specs.get(name)) is None:
        raise ConfigError(
            f"{type(message).__name__} has no field {name!r}; it has {', '.join(specs) or 'none'}"
        )
    if word.endswith("{") != (spec.kind is Kind.MESSAGE):
        raise ConfigError(f"{word!r}: write a sub-message as NAME{{ ... }} and other fields as NAME=VALUE")
    alternatives = (other for other in specs.values() if other.oneof == spec.oneof)
    if spec.oneof and any(getattr(message, other.name) for other in alternatives):
        raise ConfigError(
            f"{word!r}: only one field of {spec.oneof} may be set; give each its own NAME{{ ... }}"
        )
    try:
        value = _value(spec, text, revision)
    except KeyError, ValueError:
        raise ConfigError(f"{text!r} is not a valid {name}") from None
    if spec.repeated:
        getattr(message, name).append(value)
    else:
        setattr(message, name, value)
    return [value] if spec.kind is Kind.MESSAGE else []


def _value(spec: FieldSpec, text: str, revision: int) -> Any:
    """Convert the text after a field's "=" to its value. Raises KeyError or ValueError."""
    field_class: Any = spec.of
    match spec.kind:
        case Kind.MESSAGE:
            return field_class()
        case Kind.BOOL:
            return {"": True, "true": True, "false": False}[text]
        case Kind.STRING:
            return text
        case Kind.BYTES:
            text, _, size = text.partition("*")
            padded_bytes = _within(int(size or 0), low=0, high=MAX_PADDING_BYTES)
            return unquote_to_bytes(text).ljust(padded_bytes, b".")
        case Kind.ENUM if not text.isdigit():
            return int(field_class[text.upper()])
    if text.startswith("@"):
        offset = int(text.removeprefix("@") or 0)
        number = max(0, revision + offset)
    else:
        number = int(text)
    lowest = -(2**63) if spec.kind is Kind.INT64 else 0
    return _within(number, low=lowest, high=2**63 - 1)


def _within(number: int, low: int, high: int) -> int:
    if not low <= number <= high:
        raise ValueError(number)
    return number


def simpler_requests(words: OperationWords) -> Iterator[OperationWords]:
    """Yield a request without one of its fields, for each field; a sub-message goes as a whole."""
    for start in range(1, len(words)):  # the verb stays
        if words[start] != "}":
            yield words[:start] + words[_end_of_field(words, start) :]


def _end_of_field(words: OperationWords, start: int) -> int:
    """Return the position after the field that begins at ``start``: after its "}" if it is a sub-message."""
    depth = 0
    for position in range(start, len(words)):
        if words[position].endswith("{"):
            depth += 1
        elif words[position] == "}":
            depth -= 1
        if depth == 0:
            return position + 1
    return len(words)
