"""Invalid gRPC calls get the same code and message from etcd and from raftkv."""

from typing import Any, NamedTuple

import grpc
import pytest

from raftkv.schema import protobuf
from raftkv.schema.health import HealthCheckRequest
from raftkv.schema.kv import PutRequest, RangeRequest
from raftkv.schema.maintenance import MoveLeaderRequest
from tests.differential.reference import with_current_grpc
from tests.differential.systems import SECONDS, Pair

pytestmark = pytest.mark.e2e

PUT, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch"


class Odd(NamedTuple):
    """An unusual call, with options for the gRPC client."""

    method: str
    data: bytes = b""
    options: Any = {}


CALLS = [
    Odd("/etcdserverpb.KV/Nothing"),
    Odd("/none.Such/Call"),
    Odd("/nothing"),
    Odd("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"),
    Odd(PUT),
    Odd(PUT, b"\x08\x01"),
    Odd(PUT, b"\x0a\x05a"),
    Odd(PUT, b"\x0a\x01a\x18" + b"\xff" * 11 + b"\x01"),
    Odd(PUT, b"\x0f"),
    Odd(PUT, b"\x00"),
    Odd(PUT, b"\x0c"),
    Odd(PUT, bytes(2_097_153)),
    Odd(PUT, protobuf.encode(PutRequest(b"a", bytes(1_572_864)))),
    Odd(PUT, protobuf.encode(PutRequest(b"a", bytes(5000))), {"compression": grpc.Compression.Gzip}),
    Odd(PUT, protobuf.encode(PutRequest(b"a", bytes(5000))), {"compression": grpc.Compression.Deflate}),
    Odd(WATCH, b"\x08\x01"),
    Odd("/etcdserverpb.Maintenance/Snapshot", b"\x08"),
    Odd("/etcdserverpb.Maintenance/MoveLeader", protobuf.encode(MoveLeaderRequest(7))),
    Odd("/v3lockpb.Lock/Unlock"),
    Odd("/etcdserverpb.KV/Range", protobuf.encode(RangeRequest(b"a", revision=1 << 40))),
    Odd("/grpc.health.v1.Health/Check", protobuf.encode(HealthCheckRequest("etcd"))),
    Odd("/grpc.health.v1.Health/Check"),
]


def status_of(address: str, odd: Odd) -> tuple[str, str]:
    """Return the status code and message of a call."""
    with grpc.insecure_channel(address) as channel:
        try:
            channel.unary_unary(odd.method)(odd.data, timeout=SECONDS, **odd.options)
        except grpc.RpcError as error:
            return error.code().name, error.details()
    return "OK", ""


@pytest.mark.parametrize("odd", CALLS, ids=lambda odd: f"{odd.method}-{odd.data[:6].hex()}")
def test_unusual_call_matches_etcd(shared: Pair, odd: Odd) -> None:
    etcd, raftkv = (status_of(system.place.client_url.removeprefix("http://"), odd) for system in shared)
    assert raftkv == with_current_grpc(*etcd)
