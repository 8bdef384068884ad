"""etcd's Election messages, with the field names and numbers of etcd 3.5 (v3electionpb)."""

from raftkv.schema.base import bytes_, int64, message, message_class
from raftkv.schema.kv import KeyValue, ResponseHeader


@message_class
class LeaderKey:
    """Proof of leadership in an election: the leader's key, its create revision ``rev``, and its lease."""

    name: bytes = bytes_(1)
    key: bytes = bytes_(2)
    rev: int = int64(3)
    lease: int = int64(4)


@message_class
class CampaignRequest:
    """Campaign in the election ``name`` with a ``value``, and wait until elected."""

    name: bytes = bytes_(1)
    lease: int = int64(2)
    value: bytes = bytes_(3)


@message_class
class CampaignResponse:
    """The leader key of the campaign that won."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    leader: LeaderKey | None = message(2, LeaderKey)


@message_class
class ProclaimRequest:
    """Change the leader's value without a new election."""

    leader: LeaderKey | None = message(1, LeaderKey)
    value: bytes = bytes_(2)


@message_class
class ProclaimResponse:
    """Confirms that the value was changed."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class LeaderRequest:
    """Get the current leader of an election or, as a stream, observe each new leader and value."""

    name: bytes = bytes_(1)


@message_class
class LeaderResponse:
    """The leader's key and value."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    kv: KeyValue | None = message(2, KeyValue)


@message_class
class ResignRequest:
    """Resign as the leader of an election."""

    leader: LeaderKey | None = message(1, LeaderKey)


@message_class
class ResignResponse:
    """Confirms the resignation."""

    header: ResponseHeader | None = message(1, ResponseHeader)
