"""Clients that come, log in, watch, lock and leave, as the load of ``endurance.py --churn``.

Each client has connections of its own, and never cleans up: it cancels no watch, releases no lock, and leaves
its lease to expire. Half of them reset their connections.
"""

import asyncio
import socket
import struct
from base64 import b64encode
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Any

import aiohttp
from hpack import Encoder
from systems import HOST, Member

from raftkv.schema import protobuf
from raftkv.schema.lock import LockRequest
from raftkv.schema.watch import WatchCreateRequest, WatchRequest
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import Flag, FrameType

LOGIN = {"name": "root", "password": "churn"}
KEYS = 1000
LOCKS = 5
WATCHES = 10
"""Watch streams of each client over gRPC. It has one more over HTTP/1.1."""

LEASE_SECONDS = 5
MAX_STAY_SECONDS = 4.0
TIMEOUT_SECONDS = 30


def enable_auth(member: Member) -> None:
    """Add the user of ``LOGIN``, and enable authentication."""
    member.post("/v3/auth/user/add", LOGIN)
    member.post("/v3/auth/role/add", {"name": "root"})
    member.post("/v3/auth/user/grant", {"user": "root", "role": "root"})
    member.post("/v3/auth/enable", {})


def _grpc_call(stream: int, method: str, request: object, token: str, *, is_last: bool) -> bytes:
    fields = {":method": "POST", ":scheme": "http", ":path": method, ":authority": HOST}
    fields |= {"content-type": "application/grpc", "te": "trailers", "token": token}
    block = Encoder().encode([(name, value, True) for name, value in fields.items()])  # never indexed
    message = protobuf.encode(request)
    data = struct.pack("!BI", 0, len(message)) + message
    headers = frames.frame(FrameType.HEADERS, Flag.END_HEADERS, stream, block)
    return headers + frames.frame(FrameType.DATA, Flag.END_STREAM if is_last else 0, stream, data)


async def _visit(member: Member, random: Random) -> None:
    """Be one client. Raises unless it receives its own put over both protocols."""
    key = b"churn/%d" % random.randrange(KEYS)
    encoded_key = b64encode(key).decode()
    reader, writer = await asyncio.open_connection(HOST, member.port)
    try:
        async with aiohttp.ClientSession(member.url, raise_for_status=True) as session:

            async def post(path: str, **fields: Any) -> Any:
                async with session.post(f"/v3/{path}", json=fields) as response:
                    return await response.json()

            token = session.headers["Authorization"] = (await post("auth/authenticate", **LOGIN))["token"]
            lease = int((await post("lease/grant", TTL=LEASE_SECONDS))["ID"])
            written = await post("kv/put", key=encoded_key, value=encoded_key, lease=lease)
            revision = int(written["header"]["revision"])

            watch = WatchRequest(WatchCreateRequest(key, start_revision=revision))
            lock = LockRequest(b"lock/%d" % random.randrange(LOCKS), lease)
            writer.write(frames.PREFACE + frames.settings({}))
            for stream in range(1, 2 * WATCHES, 2):
                writer.write(_grpc_call(stream, "/etcdserverpb.Watch/Watch", watch, token, is_last=False))
            writer.write(_grpc_call(2 * WATCHES + 1, "/v3lockpb.Lock/Lock", lock, token, is_last=True))
            await reader.readuntil(key)

            create = {"create_request": {"key": encoded_key, "start_revision": revision}}
            async with session.post("/v3/watch", json=create) as events:
                await events.content.readuntil(b'"events"')
                await asyncio.sleep(random.uniform(0, MAX_STAY_SECONDS))
    finally:
        if random.random() < 0.5:
            with suppress(OSError):
                reset = struct.pack("ii", 1, 0)
                writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, reset)
        writer.transport.abort()


async def churn(members: Sequence[Member], rate: float, seconds: float, seed: int) -> Counter[str]:
    """Start ``rate`` clients a second at these members. Return how many were "served", and the errors."""
    random, outcomes = Random(seed), Counter[str]()

    async def visit() -> None:
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await _visit(random.choice(members), random)
            outcomes["served"] += 1
        except (aiohttp.ClientError, OSError, EOFError) as error:
            outcomes[type(error).__name__] += 1

    clock = asyncio.get_running_loop().time
    began = clock()
    async with asyncio.TaskGroup() as clients:
        for number in range(round(rate * seconds)):
            await asyncio.sleep(began + number / rate - clock())
            clients.create_task(visit())
    return outcomes
