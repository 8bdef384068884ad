"""The frequent unary calls, which run in batches, and what each kind shares with the rest of its batch."""

from functools import partial
from typing import Any

from raftkv.schema.cluster import MemberListRequest
from raftkv.schema.kv import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from raftkv.schema.lease import LeaseTimeToLiveRequest
from raftkv.schema.maintenance import StatusRequest
from raftkv.server.api.admission import Admission
from raftkv.server.api.batches import Answer, BatchedCall, Batches, OnDone
from raftkv.server.api.call_options import CallOptions
from raftkv.server.node.node import Node
from raftkv.server.service.kv import is_key_read
from raftkv.server.service.services import MemberServices, Unary

BATCHED_REQUESTS = frozenset(
    {PutRequest, RangeRequest, DeleteRangeRequest, TxnRequest}
    | {LeaseTimeToLiveRequest, StatusRequest, MemberListRequest}
)
"""The calls that ``ShortCalls`` serves."""


class ShortCalls:
    """Starts one member's calls of ``BATCHED_REQUESTS``."""

    def __init__(self, node: Node, services: MemberServices, admission: Admission) -> None:
        self._node = node
        self._admission = admission
        self._read_key = services.kv.read_key
        self._batches = Batches(self._read_barrier)
        self._serializable_reads = Batches(self._no_barrier)
        self._lease_queries = Batches(services.lease.answer_queries)
        self._statuses = Batches(partial(_one_response, services.maintenance.status, StatusRequest()))
        self._member_lists = {
            linearizable: Batches(
                partial(_one_response, services.cluster.member_list, MemberListRequest(linearizable))
            )
            for linearizable in (False, True)
        }

    def start[R](self, call: Unary[R], message: R, options: CallOptions, on_done: OnDone) -> BatchedCall:
        """Like ``Admission.answer``, in the next batch. ``on_done`` takes the outcome from its argument."""
        sharing = self._sharing_of(message)
        if sharing is not None and self._admission.passes_at_once(message, options):
            return sharing.after_barrier(message, options.seconds, on_done)
        begin = partial(self._admission.begin, call, message, options)
        return self._batches.start(begin, options.seconds, on_done)

    def _sharing_of(self, message: Any) -> Batches | None:
        """Return the batches whose barrier can answer a request in place of its service method, if any."""
        request = type(message)
        if request is RangeRequest and is_key_read(message):
            return self._serializable_reads if message.serializable else self._batches
        if request is LeaseTimeToLiveRequest and not message.keys:
            return self._lease_queries if self._node.leader == self._node.member_id else None
        if request is MemberListRequest:
            return self._member_lists[message.linearizable]
        return self._statuses if request is StatusRequest else None

    async def _read_barrier(self, _requests: object) -> Answer:
        await self._node.read_barrier()
        return self._read_key

    async def _no_barrier(self, _requests: object) -> Answer:
        return self._read_key


async def _one_response[R](call: Unary[R], request: R, _equal_requests: object) -> Answer:
    response = await call(request)
    return lambda _: response
