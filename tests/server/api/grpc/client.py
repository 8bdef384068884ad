"""An independent gRPC client (grpclib) that uses raftkv's protobuf codec."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ssl import SSLContext
from typing import Any

from grpclib.client import Channel, StreamStreamMethod, UnaryStreamMethod, UnaryUnaryMethod
from grpclib.encoding.base import CodecBase

from raftkv.schema import protobuf
from raftkv.schema.cluster import MemberListRequest, MemberListResponse
from raftkv.schema.health import HealthCheckRequest, HealthCheckResponse
from raftkv.schema.kv import (
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RangeStreamResponse,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseKeepAliveResponse
from raftkv.schema.lock import LockRequest, LockResponse
from raftkv.schema.maintenance import SnapshotRequest, SnapshotResponse
from raftkv.schema.watch import WatchRequest, WatchResponse

UNARY = {
    "etcdserverpb.KV/Range": (RangeRequest, RangeResponse),
    "etcdserverpb.KV/Put": (PutRequest, PutResponse),
    "etcdserverpb.KV/Txn": (TxnRequest, TxnResponse),
    "etcdserverpb.Cluster/MemberList": (MemberListRequest, MemberListResponse),
    "v3lockpb.Lock/Lock": (LockRequest, LockResponse),
    "grpc.health.v1.Health/Check": (HealthCheckRequest, HealthCheckResponse),
}
DUPLEX = {
    "etcdserverpb.Watch/Watch": (WatchRequest, WatchResponse),
    "etcdserverpb.Lease/LeaseKeepAlive": (LeaseKeepAliveRequest, LeaseKeepAliveResponse),
}
STREAMED = {
    "etcdserverpb.KV/RangeStream": (RangeRequest, RangeStreamResponse),
    "etcdserverpb.Maintenance/Snapshot": (SnapshotRequest, SnapshotResponse),
    "grpc.health.v1.Health/Watch": (HealthCheckRequest, HealthCheckResponse),
}


class Codec(CodecBase):
    """Encodes raftkv's messages, and passes bytes through unchanged."""

    __content_subtype__ = "proto"

    def encode(self, message: Any, message_type: Any) -> bytes:
        return message if isinstance(message, bytes) else protobuf.encode(message)

    def decode(self, data: bytes, message_type: Any) -> Any:
        return protobuf.decode(message_type, data, max_parts=len(data))


@asynccontextmanager
async def connected(port: int, ssl: SSLContext | None = None) -> AsyncIterator[Channel]:
    channel = Channel("127.0.0.1", port, codec=Codec(), ssl=ssl)
    try:
        yield channel
    finally:
        channel.close()


async def call(channel: Channel, method: str, message: Any, **options: Any) -> Any:
    """Make a call with one request and one response. Raises GRPCError."""
    request, response = UNARY.get(method, (PutRequest, PutResponse))
    return await UnaryUnaryMethod(channel, f"/{method}", request, response)(message, **options)


def duplex(channel: Channel, method: str, **options: Any) -> Any:
    """Open a call with many requests and responses."""
    return StreamStreamMethod(channel, f"/{method}", *DUPLEX[method]).open(**options)


def streamed(channel: Channel, method: str, **options: Any) -> Any:
    """Open a call with one request and many responses."""
    return UnaryStreamMethod(channel, f"/{method}", *STREAMED[method]).open(**options)
