"""A thin gRPC client for etcd's API.

It uses Google's protobuf library and grpcio, so it shares no codec with raftkv.
"""

import asyncio
from typing import Any

import grpc

from tests.schema.declared import google_classes

CALLS = {
    "Range": ("etcdserverpb.KV", "RangeRequest", "RangeResponse"),
    "Put": ("etcdserverpb.KV", "PutRequest", "PutResponse"),
    "DeleteRange": ("etcdserverpb.KV", "DeleteRangeRequest", "DeleteRangeResponse"),
    "Txn": ("etcdserverpb.KV", "TxnRequest", "TxnResponse"),
    "Compact": ("etcdserverpb.KV", "CompactionRequest", "CompactionResponse"),
    "LeaseGrant": ("etcdserverpb.Lease", "LeaseGrantRequest", "LeaseGrantResponse"),
    "LeaseRevoke": ("etcdserverpb.Lease", "LeaseRevokeRequest", "LeaseRevokeResponse"),
    "LeaseTimeToLive": ("etcdserverpb.Lease", "LeaseTimeToLiveRequest", "LeaseTimeToLiveResponse"),
    "Status": ("etcdserverpb.Maintenance", "StatusRequest", "StatusResponse"),
}
"""Unary call -> its service, request type and response type."""

REPEATED = ("Range", "LeaseGrant", "Status")
"""Calls that are safe to retry."""

SECONDS = 60.0
"""Timeout of a call, including retries."""

OPTIONS = (
    ("grpc.use_local_subchannel_pool", 1),  # a connection for each client, even to the same member
    ("grpc.max_receive_message_length", -1),
)


def message(name: str, **fields: Any) -> Any:
    """Return a message; sub-messages may be given as dictionaries."""
    return google_classes()[name](**fields)


class Client:
    """A connection to the first reachable member. Must be created in a running event loop.

    With ``repeats``, failed reads are retried, as etcd's client does. That can hide a member's errors, so use
    it only in runs that kill members.
    """

    def __init__(self, *urls: str, repeats: bool = False) -> None:
        self._repeated = REPEATED if repeats else ()
        target = ",".join(url.removeprefix("http://") for url in urls)
        self._channel = grpc.aio.insecure_channel(f"ipv4:{target}", options=OPTIONS)
        self._calls = {name: self._unary(name, *about) for name, about in CALLS.items()}
        self._watch = self._channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=google_classes()["WatchRequest"].SerializeToString,
            response_deserializer=google_classes()["WatchResponse"].FromString,
        )

    def _unary(self, name: str, service: str, request: str, reply: str) -> Any:
        return self._channel.unary_unary(
            f"/{service}/{name}",
            request_serializer=google_classes()[request].SerializeToString,
            response_deserializer=google_classes()[reply].FromString,
        )

    async def call(self, name: str, /, **fields: Any) -> Any:
        """Make a call of ``CALLS``. Raises grpc.aio.AioRpcError."""
        request = message(CALLS[name][1], **fields)
        async with asyncio.timeout(SECONDS):
            while True:
                try:
                    return await self._calls[name](request)
                except grpc.aio.AioRpcError as error:
                    if name not in self._repeated or error.code() is not grpc.StatusCode.UNAVAILABLE:
                        raise
                await asyncio.sleep(0.05)  # poll until a member is available

    def watch(self, *metadata: tuple[str, str]) -> Any:
        """Open a stream of watches: ``write`` requests, ``read`` replies, ``cancel``."""
        return self._watch(metadata=metadata)

    async def close(self) -> None:
        await self._channel.close()
