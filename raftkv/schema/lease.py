"""etcd's Lease messages, with the field names and numbers of etcd 3.5."""

from raftkv.schema.base import Kind, bool_, int64, message, message_class, repeated, string
from raftkv.schema.kv import ResponseHeader


@message_class
class LeaseGrantRequest:
    """Grant a lease of ``TTL`` seconds. If ``ID`` is 0, the server chooses one."""

    TTL: int = int64(1)
    ID: int = int64(2)


@message_class
class LeaseGrantResponse:
    """The lease's id and its granted TTL in seconds. ``error`` is never set."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    ID: int = int64(2)
    TTL: int = int64(3)
    error: str = string(4)


@message_class
class LeaseRevokeRequest:
    """Revoke a lease and delete its keys."""

    ID: int = int64(1)


@message_class
class LeaseRevokeResponse:
    """The revision after the deletion."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class LeaseCheckpoint:
    """A lease's remaining TTL in seconds. Used only in the Raft log."""

    ID: int = int64(1)
    remaining_TTL: int = int64(2)


@message_class
class LeaseCheckpointRequest:
    """Record the remaining TTLs of leases for the next leader. Used only in the Raft log."""

    checkpoints: list[LeaseCheckpoint] = repeated(1, LeaseCheckpoint)


@message_class
class LeaseCheckpointResponse:
    """Confirms that the checkpoints were recorded."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class LeaseKeepAliveRequest:
    """Renew a lease for its full TTL."""

    ID: int = int64(1)


@message_class
class LeaseKeepAliveResponse:
    """The renewed TTL in seconds, or 0 if the lease does not exist. The header predates the renewal."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    ID: int = int64(2)
    TTL: int = int64(3)


@message_class
class LeaseTimeToLiveRequest:
    """Get a lease's remaining TTL and, optionally, its keys."""

    ID: int = int64(1)
    keys: bool = bool_(2)


@message_class
class LeaseTimeToLiveResponse:
    """The remaining TTL in seconds, rounded down, or -1 if the lease does not exist."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    ID: int = int64(2)
    TTL: int = int64(3)
    grantedTTL: int = int64(4)
    keys: list[bytes] = repeated(5, Kind.BYTES)


@message_class
class LeaseLeasesRequest:
    """List the ids of all leases."""


@message_class
class LeaseStatus:
    """One lease in a list of leases."""

    ID: int = int64(1)


@message_class
class LeaseLeasesResponse:
    """All leases."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    leases: list[LeaseStatus] = repeated(2, LeaseStatus)
