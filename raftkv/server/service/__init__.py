"""etcd's services, implemented on top of a node.

Each method takes a request from ``raftkv.schema`` and returns a response with a complete header. Nothing here
knows HTTP or gRPC; both are adapters in ``raftkv.server.api``.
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
