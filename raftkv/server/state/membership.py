"""The replicated member list, built from the configuration entries of the log."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, ClassVar, NamedTuple

import msgpack

from raftkv.errors import (
    FormatTooNew,
    MemberExist,
    MemberNotFound,
    MemberNotLearner,
    PeerProtocolError,
    PeerURLExist,
    TooManyLearners,
)
from raftkv.server.state.cluster_version import BOOTSTRAP_LEVEL, FIRST_LEVEL
from raftkv.server.state.commands import PublishMember, RequestId
from raftkv.server.state.sections import CopiedDump

FORMAT_VERSION = 1


class MemberInfo(NamedTuple):
    """One member. ``name`` and ``client_urls`` are empty until it has started and published them."""

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    is_learner: bool


class MemberChangeKind(StrEnum):
    """The kind of a membership change. The values are stored in logs and never change their meaning."""

    ADD = "add"
    PROMOTE = "promote"
    REMOVE = "remove"
    UPDATE = "update"


class MemberChange(NamedTuple):
    """A change to one member, and the id of the request that proposed it."""

    request_id: RequestId
    kind: MemberChangeKind
    member: MemberInfo


def encode_change(change: MemberChange) -> bytes:
    """Encode a change as the context of a configuration entry."""
    packed: bytes = msgpack.packb([FORMAT_VERSION, change.request_id, str(change.kind), change.member])
    return packed


def encode_members(members: Iterable[MemberInfo]) -> bytes:
    """Encode a member list, independently of its order."""
    packed: bytes = msgpack.packb([FORMAT_VERSION, sorted(members)])
    return packed


def encode_bootstrap(members: Iterable[MemberInfo], level: int = BOOTSTRAP_LEVEL) -> bytes:
    """Encode the context of a new cluster's first entry: its members and its initial feature level."""
    packed: bytes = msgpack.packb([FORMAT_VERSION, sorted(members), level])
    return packed


def level_in(data: bytes) -> int:
    """Return the feature level in the context of a configuration entry. Raises PeerProtocolError."""
    match _unpacked(data):
        case (_, tuple(), int(level)):
            return level
    return FIRST_LEVEL


def decode_members(data: bytes) -> list[MemberInfo]:
    """Decode a member list. Raises FormatTooNew, PeerProtocolError."""
    decoded = decode_context(data)
    if isinstance(decoded, MemberChange):
        raise PeerProtocolError(f"not a list of members: {data[:40]!r}")
    return decoded


def decode_context(data: bytes) -> list[MemberInfo] | MemberChange:
    """Decode the context of a configuration entry: either the full member list or one change.

    Raises FormatTooNew, PeerProtocolError.
    """
    match _unpacked(data):
        case (int(version), *_) if version > FORMAT_VERSION:
            raise FormatTooNew(
                f"the log has a member list of format {version}; this version supports {FORMAT_VERSION}"
            )
        case (int(version), tuple(members)) | (int(version), tuple(members), int()) if (
            version == FORMAT_VERSION
        ):
            return [_member(fields) for fields in members]
        case (int(version), (int(), int(), int()) as request_id, str(kind), fields) if (
            version == FORMAT_VERSION and kind in list(MemberChangeKind)
        ):
            # A client may name member 0, which is then not found. An added member has a non-zero id.
            min_id = 1 if kind == MemberChangeKind.ADD else 0
            return MemberChange(RequestId(*request_id), MemberChangeKind(kind), _member(fields, min_id))
    raise PeerProtocolError(f"not a list of members: {data[:40]!r}")


def _unpacked(data: bytes) -> Any:
    try:
        return msgpack.unpackb(data, use_list=False)
    except (ValueError, msgpack.UnpackException) as error:
        raise PeerProtocolError(f"not a list of members: {data[:40]!r}") from error


def _member(fields: Any, min_id: int = 1) -> MemberInfo:
    match fields:
        case (int(number), str(), (*peer_urls,), (*client_urls,), bool()) if number >= min_id and all(
            isinstance(url, str) for url in (*peer_urls, *client_urls)
        ):
            return MemberInfo(*fields)
    raise PeerProtocolError(f"not a member: {fields!r:.80}")


def check_change(
    members: Iterable[MemberInfo], kind: MemberChangeKind, target: MemberInfo, max_learners: int
) -> None:
    """Reject a change that is invalid for the current members, with etcd's errors in etcd's order."""
    by_id = {member.id: member for member in members}
    known = by_id.get(target.id)
    if kind is MemberChangeKind.ADD:
        if known is not None:
            raise MemberExist(f"member {target.id:x} is in the cluster already")
    elif known is None:
        raise MemberNotFound(f"member {target.id:x} is not in the cluster")
    elif kind is MemberChangeKind.PROMOTE and not known.is_learner:
        raise MemberNotLearner(f"member {target.id:x} is a voter already")
    if kind in (MemberChangeKind.ADD, MemberChangeKind.UPDATE):
        _check_urls(by_id.values(), target)
    learners = sum(member.is_learner for member in by_id.values())
    if kind is MemberChangeKind.ADD and target.is_learner and learners >= max_learners:
        raise TooManyLearners(f"{learners} learners are in the cluster already")


def _check_urls(members: Iterable[MemberInfo], target: MemberInfo) -> None:
    for member in members:
        for url in member.peer_urls:
            if member.id != target.id and url in target.peer_urls:
                raise PeerURLExist(f"{url} belongs to member {member.id:x}")


class Membership:
    """The member list."""

    name: ClassVar[str] = "members"
    version: ClassVar[int] = FORMAT_VERSION

    def __init__(self) -> None:
        self._members: dict[int, MemberInfo] = {}

    def members(self) -> list[MemberInfo]:
        """Return all members, sorted by id."""
        return sorted(self._members.values())

    def after(self, contexts: Iterable[bytes]) -> list[MemberInfo]:
        """Return the member list that applying these configuration contexts would give, without changing it.

        Raises FormatTooNew, PeerProtocolError.
        """
        later = Membership()
        later._members = dict(self._members)
        for data in contexts:
            later.apply(data)
        return later.members()

    def apply_bootstrap(self, data: bytes) -> None:
        """Set the initial members. Raises the errors of ``decode_members``."""
        self._members = {member.id: member for member in decode_members(data)}

    def apply(self, data: bytes) -> RequestId | None:
        """Apply the context of a configuration entry, and return the id of the request behind it, if any.

        Raises FormatTooNew or PeerProtocolError before anything is modified.
        """
        decoded = decode_context(data)
        if not isinstance(decoded, MemberChange):
            self._members = {member.id: member for member in decoded}
            return None
        self._change(decoded.kind, decoded.member)
        return decoded.request_id

    def _change(self, kind: MemberChangeKind, target: MemberInfo) -> None:
        known = self._members.get(target.id, target)
        match kind:
            case MemberChangeKind.ADD:
                self._members[target.id] = target
            case MemberChangeKind.PROMOTE:
                self._members[target.id] = known._replace(is_learner=False)
            case MemberChangeKind.REMOVE:
                self._members.pop(target.id, None)
            case MemberChangeKind.UPDATE:
                self._members[target.id] = known._replace(peer_urls=target.peer_urls)

    def publish(self, request: PublishMember) -> None:
        """Record a started member's name and client URLs. An unknown member is ignored."""
        member = self._members.get(request.id)
        if member is not None:
            urls = tuple(request.client_urls)
            self._members[request.id] = member._replace(name=request.name, client_urls=urls)

    def content(self) -> list[MemberInfo]:
        return self.members()

    def dump(self) -> CopiedDump:
        """See ``Section``: one block, as in a bootstrap entry."""
        return CopiedDump([encode_members(self.members())])

    def load(self, data: bytes) -> None:
        self.apply_bootstrap(data)

    def finish_load(self) -> bool:
        """See ``Section``: nothing is left to do."""
        return False
