"""etcd's Lease messages, with the field names and numbers of etcd 3.5."""

from dataclasses import dataclass

from raftkv.schema.base import Kind, bool_, int64, message, repeated, string
from raftkv.schema.kv import ResponseHeader


@dataclass(slots=True)
class LeaseGrantRequest:
    """Grant a lease of ``TTL`` seconds. If ``ID`` is 0, the server chooses one."""

    TTL: int = int64(1)
    ID: int = int64(2)


@dataclass(slots=True)
class LeaseGrantResponse:
    """The lease's id and its granted TTL in seconds. ``error`` is never set."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    ID: int = int64(2)
    TTL: int = int64(3)
    error: str = string(4)


@dataclass(slots=True)
class LeaseRevokeRequest:
    """Revoke a lease and delete its keys."""

    ID: int = int64(1)


@dataclass(slots=True)
class LeaseRevokeResponse:
    """The revision after the deletion."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@dataclass(slots=True)
class LeaseCheckpoint:
    """A lease's remaining TTL in seconds. Used only in the Raft log."""

    ID: int = int64(1)
    remaining_TTL: int = int64(2)


@dataclass(slots=True)
class LeaseCheckpointRequest:
    """Record the remaining TTLs of leases for the next leader. Used only in the Raft log."""

    checkpoints: list[LeaseCheckpoint] = repeated(1, LeaseCheckpoint)


@dataclass(slots=True)
class LeaseCheckpointResponse:
    """Confirms that the checkpoints were recorded."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@dataclass(slots=True)
class LeaseKeepAliveRequest:
    """Renew a lease for its full TTL."""

    ID: int = int64(1)


@dataclass(slots=True)
class LeaseKeepAliveResponse:
    """The renewed TTL in seconds, or 0 if the lease does not exist. The header predates the renewal."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    ID: int = int64(2)
    TTL: int = int64(3)


@dataclass(slots=True)
class LeaseTimeToLiveRequest:
    """Get a lease's remaining TTL and, optionally, its keys."""

    ID: int = int64(1)
    keys: bool = bool_(2)


@dataclass(slots=True)
class LeaseTimeToLiveResponse:
    """The remaining TTL in seconds, rounded down, or -1 if the lease does not exist."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    ID: int = int64(2)
    TTL: int = int64(3)
    grantedTTL: int = int64(4)
    keys: list[bytes] = repeated(5, Kind.BYTES)


@dataclass(slots=True)
class LeaseLeasesRequest:
    """List the ids of all leases."""


@dataclass(slots=True)
class LeaseStatus:
    """One lease in a list of leases."""

    ID: int = int64(1)


@dataclass(slots=True)
class LeaseLeasesResponse:
    """All leases."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    leases: list[LeaseStatus] = repeated(2, LeaseStatus)
