"""etcd's Lock service: a named mutex, held for as long as the owner's lease lives."""

from raftkv.errors import SessionExpired
from raftkv.schema.kv import DeleteRangeRequest
from raftkv.schema.lock import LockRequest, LockResponse, UnlockRequest, UnlockResponse
from raftkv.server.service.concurrency import Events, WaitQueue, lease_or_new
from raftkv.server.service.kv import KvService
from raftkv.server.service.lease import LeaseService


class LockService:
    """The Lock service of one member."""

    def __init__(self, kv: KvService, leases: LeaseService, events: Events) -> None:
        self._kv = kv
        self._leases = leases
        self._events = events

    async def lock(self, request: LockRequest) -> LockResponse:
        """Acquire a lock. Returns immediately if this lease already holds it.

        Raises SessionExpired (the lease ended during the wait) and the errors of the KV and Lease services.
        """
        lease = await lease_or_new(request.lease, self._leases)
        queue = WaitQueue(request.name, self._kv, self._events)
        ticket = await queue.enter(lease, b"")
        front = await queue.wait_for_front(ticket)
        if not front.is_queued:
            raise SessionExpired
        return LockResponse(front.header, ticket.key)

    async def unlock(self, request: UnlockRequest) -> UnlockResponse:
        """Release a lock by deleting its key. A missing key is not an error."""
        response = await self._kv.delete_range(DeleteRangeRequest(request.key))
        return UnlockResponse(response.header)
