"""Clients for raftkv and etcd: ``Client`` for asyncio, and ``BlockingClient`` for all other code.

``SyncClient`` is the low-level client of the command line.
"""

from typing import TYPE_CHECKING

from raftkv.client.endpoint import Endpoint
from raftkv.client.errors import (
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseLost,
    LeaseNotFound,
    LockTimeout,
    NoAnswer,
    NoSpace,
    OutcomeUnknown,
    Refused,
    ResponseTooLarge,
    StoreReplaced,
    Unreachable,
    WatchCanceled,
    WrongAnswer,
)
from raftkv.lazy import importing
from raftkv.tls.trust import Tls

if TYPE_CHECKING:
    from raftkv.client.blocking import (
        BlockingClient,
        BlockingElection,
        BlockingHeld,
        BlockingLeadership,
        BlockingLease,
        BlockingTxn,
        BlockingWatch,
    )
    from raftkv.client.client import Client
    from raftkv.client.election import Election, Leadership
    from raftkv.client.lease import Lease
    from raftkv.client.lock import Held
    from raftkv.client.results import Committed, Deleted, Found, Written
    from raftkv.client.sync import SyncClient
    from raftkv.client.txn import Txn
    from raftkv.client.watch import Event, Watch
else:
    # Imported on first use, so that the command line starts without aiohttp. Hidden from type checkers,
    # which would accept any misspelled name.
    __getattr__ = importing(
        __name__,
        {
            "BlockingClient": "blocking",
            "BlockingElection": "blocking",
            "BlockingHeld": "blocking",
            "BlockingLeadership": "blocking",
            "BlockingLease": "blocking",
            "BlockingTxn": "blocking",
            "BlockingWatch": "blocking",
            "Client": "client",
            "Committed": "results",
            "Deleted": "results",
            "Election": "election",
            "Event": "position",
            "Found": "results",
            "Held": "lock",
            "Leadership": "election",
            "Lease": "lease",
            "SyncClient": "sync",
            "Txn": "txn",
            "Watch": "watch",
            "Written": "results",
        },
    )

__all__ = [
    "BlockingClient",
    "BlockingElection",
    "BlockingHeld",
    "BlockingLeadership",
    "BlockingLease",
    "BlockingTxn",
    "BlockingWatch",
    "Client",
    "Committed",
    "Compacted",
    "Deleted",
    "Election",
    "Endpoint",
    "Event",
    "Found",
    "FutureRevision",
    "Held",
    "KeyNotFound",
    "Leadership",
    "Lease",
    "LeaseLost",
    "LeaseNotFound",
    "LockTimeout",
    "NoAnswer",
    "NoSpace",
    "OutcomeUnknown",
    "Refused",
    "ResponseTooLarge",
    "StoreReplaced",
    "SyncClient",
    "Tls",
    "Txn",
    "Unreachable",
    "Watch",
    "WatchCanceled",
    "Written",
    "WrongAnswer",
]
