"""All services of one member, and the lookup of the one that serves a method of the API."""

from collections.abc import AsyncGenerator, Callable, Coroutine
from operator import attrgetter
from typing import Any

from raftkv.schema.methods import Method
from raftkv.server.node.node import Node
from raftkv.server.service import health
from raftkv.server.service.auth import AuthService
from raftkv.server.service.cluster import ClusterService
from raftkv.server.service.concurrency import Events
from raftkv.server.service.election import ElectionService
from raftkv.server.service.kv import KvService
from raftkv.server.service.lease import LeaseService
from raftkv.server.service.lock import LockService
from raftkv.server.service.maintenance import MaintenanceService
from raftkv.server.service.watch import WatchService

type Answering = Coroutine[Any, Any, object]
type Unary[R] = Callable[[R], Answering]
"""A service method that takes a request of class ``R`` and returns one response."""

type ServerStream[R] = Callable[[R], AsyncGenerator[object]]
"""A service method that takes a request of class ``R`` and yields many responses."""


class MemberServices:
    """One member's services. ``clock`` returns Unix time."""

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        events = Events(node)
        self.kv = KvService(node)
        self.lease = LeaseService(node)
        self.cluster = ClusterService(node, clock)
        self.maintenance = MaintenanceService(node)
        self.watch = WatchService(node)
        self.lock = LockService(self.kv, self.lease, events)
        self.election = ElectionService(self.kv, self.lease, events)
        self.auth = AuthService(node)
        self.health = health

    def handler_of(self, method: Method) -> Any:
        """Return the function that serves a method. Its signature depends on the method's ``kind``."""
        return attrgetter(method.handler)(self)
