"""The script form of API requests: a verb, and the fields by their names in the schema.

``txn compare{ key=a target=mod mod_revision=@-2 } success{ request_put{ key=a value=v1 prev_kv } }``

A flag is its bare name, and a repeated field is given several times. Bytes are percent-encoded (``%00``).
``@``, ``@-2`` and ``@+1`` are relative to the highest revision that any client has seen. Likewise,
``@compact`` is the committed compact revision, and ``@create``, ``@mod`` and ``@version`` are those of the
``key`` before them, or 0. ``*N`` after a value pads it to N bytes. The words ``as=``, ``token=``,
``timeout=`` and ``require-leader`` are metadata.
"""

import re
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, NamedTuple
from urllib.parse import unquote_to_bytes

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.store_model import StoreModel
from raftkv.lab.sim.scenario import parse_seconds
from raftkv.lab.sim.world.calls import NO_METADATA, Metadata
from raftkv.lab.sim.world.wire import HealthWatchRequest, RangeStreamRequest
from raftkv.lab.workloads.port import OperationWords
from raftkv.schema import auth, cluster, election, health, kv, lease, lock, maintenance, watch
from raftkv.schema.base import FieldSpec, Kind, fields_of

REQUESTS: dict[str, type] = {
    "range": kv.RangeRequest,
    "range-stream": RangeStreamRequest,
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
    "downgrade": maintenance.DowngradeRequest,
    "member-list": cluster.MemberListRequest,
    "health": health.HealthCheckRequest,
    "health-watch": HealthWatchRequest,
    "unlock": lock.UnlockRequest,
    "leader": election.LeaderRequest,
    "proclaim": election.ProclaimRequest,
    "resign": election.ResignRequest,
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


def parse_request(words: OperationWords, revision: int, store: StoreModel | None = None) -> Any:
    """Build the request that ``words`` describe. Raises ConfigError.

    ``@`` stands for ``revision``. Names such as ``@mod`` refer to ``store``, by default an empty one.
    """
    anchors = _Anchors(revision, store or StoreModel())
    verb, *fields = words
    if verb not in REQUESTS:
        raise ConfigError(f"unknown operation {verb!r}; the requests are {', '.join(REQUESTS)}")
    request = REQUESTS[verb]()
    messages = [request]  # a stack: the request, and the sub-messages whose braces are open
    for word in fields:
        if word == "}":
            messages.pop()
        elif not is_metadata(word):
            messages += _set_field(messages[-1], word, anchors)
        if not 0 < len(messages) <= MAX_DEPTH:
            break
    if len(messages) != 1:
        raise ConfigError(f"the braces do not match, or are nested more than {MAX_DEPTH} deep")
    if isinstance(request, election.ProclaimRequest) and request.leader and not request.leader.lease:
        raise ConfigError("give the leader a lease, as in leader{ key=E/1 rev=@create lease=1 }")
    return request


class _Anchors(NamedTuple):
    """The state to which numbers with ``@`` are relative."""

    revision: int
    store: StoreModel

    def number(self, text: str, key: bytes) -> int:
        """Return the value of a text such as ``@mod-1`` in a message with ``key``. Raises ValueError."""
        if (found := re.fullmatch("@(compact|create|mod|version|)(.*)", text)) is None:
            raise ValueError(text)
        name, offset = found.groups()
        pair = self.store.now.get(key) or kv.KeyValue()
        by_name = {
            "": self.revision,
            "compact": self.store.compact_revision,
            "create": pair.create_revision,
            "mod": pair.mod_revision,
            "version": pair.version,
        }
        return max(0, by_name[name] + int(offset or 0))


def _set_field(message: Any, word: str, anchors: _Anchors) -> list[Any]:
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
        value = _value(spec, text, anchors, getattr(message, "key", b""))
    except KeyError, ValueError:
        raise ConfigError(f"{text!r} is not a valid {name}") from None
    if spec.repeated:
        getattr(message, name).append(value)
    else:
        setattr(message, name, value)
    return [value] if spec.kind is Kind.MESSAGE else []


def _value(spec: FieldSpec, text: str, anchors: _Anchors, key: bytes) -> Any:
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
    number = anchors.number(text, key) if text.startswith("@") else int(text)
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
