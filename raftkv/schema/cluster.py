"""etcd's Cluster messages, with the field names and numbers of etcd 3.5."""

from raftkv.schema.base import Kind, bool_, message, message_class, repeated, string, uint64
from raftkv.schema.kv import ResponseHeader


@message_class
class Member:
    """One member of the cluster; ``name`` and ``clientURLs`` are empty until it has started."""

    ID: int = uint64(1)
    name: str = string(2)
    peerURLs: list[str] = repeated(3, Kind.STRING)
    clientURLs: list[str] = repeated(4, Kind.STRING)
    isLearner: bool = bool_(5)


@message_class
class MemberListRequest:
    """List the members. Without ``linearizable`` the list is this member's local view."""

    linearizable: bool = bool_(1)


@message_class
class MemberListResponse:
    """All members, sorted by id; the header carries no revision."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    members: list[Member] = repeated(2, Member)


@message_class
class MemberAddRequest:
    """Add a voter or a learner that will listen at ``peerURLs``."""

    peerURLs: list[str] = repeated(1, Kind.STRING)
    isLearner: bool = bool_(2)


@message_class
class MemberAddResponse:
    """The new member, and the member list that includes it."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    member: Member | None = message(2, Member)
    members: list[Member] = repeated(3, Member)


@message_class
class MemberRemoveRequest:
    """Remove a member from the cluster permanently."""

    ID: int = uint64(1)


@message_class
class MemberRemoveResponse:
    """The remaining members."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    members: list[Member] = repeated(2, Member)


@message_class
class MemberUpdateRequest:
    """Change a member's peer URLs."""

    ID: int = uint64(1)
    peerURLs: list[str] = repeated(2, Kind.STRING)


@message_class
class MemberUpdateResponse:
    """The member list after the update."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    members: list[Member] = repeated(2, Member)


@message_class
class MemberPromoteRequest:
    """Promote a learner to a voter."""

    ID: int = uint64(1)


@message_class
class MemberPromoteResponse:
    """The member list after the promotion."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    members: list[Member] = repeated(2, Member)
