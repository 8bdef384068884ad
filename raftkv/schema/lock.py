"""etcd's Lock messages, with the field names and numbers of etcd 3.5 (v3lockpb)."""

from raftkv.schema.base import bytes_, int64, message, message_class
from raftkv.schema.kv import ResponseHeader


@message_class
class LockRequest:
    """Acquire the lock ``name`` for the lifetime of ``lease``.

    If that is 0, the server grants a 60 s lease.
    """

    name: bytes = bytes_(1)
    lease: int = int64(2)


@message_class
class LockResponse:
    """The acquired lock's ``key``, which exists for as long as the lock is held."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    key: bytes = bytes_(2)


@message_class
class UnlockRequest:
    """Release the lock identified by ``key``."""

    key: bytes = bytes_(1)


@message_class
class UnlockResponse:
    """Confirms that the lock was released."""

    header: ResponseHeader | None = message(1, ResponseHeader)
