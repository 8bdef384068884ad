"""Clients for raftkv and etcd: ``Client`` for asyncio, and ``SyncClient`` for the command line."""

from typing import TYPE_CHECKING

from raftkv.client.endpoint import Endpoint
from raftkv.client.errors import (
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseLost,
    LeaseNotFound,
    NoAnswer,
    NoSpace,
    OutcomeUnknown,
    Refused,
    Unreachable,
    WatchCanceled,
    WrongAnswer,
)
from raftkv.lazy import importing
from raftkv.tls.trust import Tls

if TYPE_CHECKING:
    from raftkv.client.client import Client
    from raftkv.client.lease import Lease
    from raftkv.client.sync import SyncClient
    from raftkv.client.watch import Event, Watch

__all__ = [
    "Client",
    "Compacted",
    "Endpoint",
    "Event",
    "FutureRevision",
    "KeyNotFound",
    "Lease",
    "LeaseLost",
    "LeaseNotFound",
    "NoAnswer",
    "NoSpace",
    "OutcomeUnknown",
    "Refused",
    "SyncClient",
    "Tls",
    "Unreachable",
    "Watch",
    "WatchCanceled",
    "WrongAnswer",
]

# Imported on first use, so that the command line starts without aiohttp.
__getattr__ = importing(
    __name__,
    {"Client": "client", "Event": "watch", "Lease": "lease", "Watch": "watch", "SyncClient": "sync"},
)
