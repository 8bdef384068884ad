"""RPCs between members, for requests that are not Raft messages.

A client may contact any member, but only the leader can change the configuration or renew a lease.
``LeaderRpc`` forwards such requests to it.

On the wire, a request is a msgpack array ``[kind, fields...]``, and a response is ``[0, value]`` or ``[1,
error, argument]``. An older member rejects a kind that it does not know with NotCapable.
"""

from typing import Any, NamedTuple, TypeAlias

import msgpack

from raftkv import errors
from raftkv.errors import PeerProtocolError, RaftKvError
from raftkv.raft import ChangeKind


class ChangeMembers(NamedTuple):
    """Append a configuration change. Returns nothing: the caller waits for the entry to be applied."""

    change: ChangeKind
    member: int
    context: bytes


class KeepAlive(NamedTuple):
    """Renew a lease. Returns its TTL in seconds, or 0 if it does not exist. Idempotent."""

    lease: int


class TimeToLive(NamedTuple):
    """Query a lease.

    Returns [remaining seconds, granted TTL], or [-1, 0] if it does not exist. Idempotent.
    """

    lease: int


class HashAt(NamedTuple):
    """Hash the receiver's own store up to a revision; the receiver need not be the leader. Idempotent.

    Returns [compact revision, checksum], or None if the revision is not available.
    """

    revision: int


Question: TypeAlias = ChangeMembers | KeepAlive | TimeToLive | HashAt

_KINDS: dict[int, type[Question]] = {1: ChangeMembers, 2: KeepAlive, 3: TimeToLive, 4: HashAt}
"""Request kinds on the wire. A number never changes its meaning, because versions are mixed in an upgrade."""

_NUMBERS = {cls: number for number, cls in _KINDS.items()}

_CHANGES = [change.value for change in ChangeKind]

_REFUSALS: dict[str, type[RaftKvError]] = {
    cls.__name__: cls
    for cls in (
        errors.NotLeader,
        errors.NoLeader,
        errors.LeaderMoving,
        errors.ChangeRefused,
        errors.LearnerNotReady,
        errors.MemberExist,
        errors.MemberNotEnoughStarted,
        errors.MemberNotFound,
        errors.MemberNotLearner,
        errors.PeerURLExist,
        errors.TooManyLearners,
        errors.TooManyRequests,
        errors.RequestTimedOut,
        errors.NotCapable,
    )
}
"""The errors that a response can carry, by class name."""


def encode_question(question: Question) -> bytes:
    """Encode a request."""
    fields: list[Any] = list(question)
    if isinstance(question, ChangeMembers):
        fields[0] = question.change.value
    packed: bytes = msgpack.packb([_NUMBERS[type(question)], *fields])
    return packed


def decode_question(data: bytes) -> Question:
    """Decode a request. Raises NotCapable for a kind from a newer version, or PeerProtocolError."""
    match _unpack(data):
        case [int(number), *_] if number not in _KINDS:
            raise errors.NotCapable(f"RPC kind {number} is not known to this version")
        case [1, str(change), int(member), bytes(context)] if change in _CHANGES:
            return ChangeMembers(ChangeKind(change), member, context)
        case [2, int(lease)]:
            return KeepAlive(lease)
        case [3, int(lease)]:
            return TimeToLive(lease)
        case [4, int(revision)]:
            return HashAt(revision)
    raise PeerProtocolError(f"malformed RPC request: {data[:40]!r}")


def encode_answer(value: Any) -> bytes:
    """Encode a successful response."""
    packed: bytes = msgpack.packb([0, value])
    return packed


def encode_refusal(error: RaftKvError) -> bytes:
    """Encode an error response. An error that has no wire form is sent as a timeout: outcome unknown."""
    name = type(error).__name__
    if name not in _REFUSALS:
        name, error = "RequestTimedOut", errors.RequestTimedOut(f"the leader failed: {error}")
    arguments = [error.leader] if isinstance(error, errors.NotLeader) else [str(error)]
    packed: bytes = msgpack.packb([1, name, *arguments])
    return packed


def decode_answer(data: bytes) -> Any:
    """Return the value in a response, or raise the error that it carries. Raises PeerProtocolError."""
    match _unpack(data):
        case [0, value]:
            return value
        case [1, "NotLeader", int(leader)]:
            raise errors.NotLeader(leader)
        case [1, str(name), str(text)] if name in _REFUSALS and name != "NotLeader":
            raise _REFUSALS[name](text)
    raise PeerProtocolError(f"malformed RPC response: {data[:40]!r}")


def _unpack(data: bytes) -> Any:
    try:
        return msgpack.unpackb(data)
    except (ValueError, msgpack.UnpackException) as error:
        raise PeerProtocolError(f"malformed RPC message: {data[:40]!r}") from error
