"""etcd's services over a node: schema request in, schema response with a full header out.

Free of HTTP and gRPC; both are adapters on top.
"""

from raftkv.server.service.auth import AuthService
from raftkv.server.service.cluster import ClusterService
from raftkv.server.service.concurrency import Events
from raftkv.server.service.election import ElectionService
from raftkv.server.service.kv import KvService
from raftkv.server.service.lease import LeaseService
from raftkv.server.service.lock import LockService
from raftkv.server.service.maintenance import MaintenanceService
from raftkv.server.service.watch import WatchService

__all__ = [
    "AuthService",
    "ClusterService",
    "ElectionService",
    "Events",
    "KvService",
    "LeaseService",
    "LockService",
    "MaintenanceService",
    "WatchService",
]
