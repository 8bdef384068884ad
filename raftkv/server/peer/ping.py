import time
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from raftkv.errors import PeerUnavailable
from raftkv.server.peer.context import Local
from raftkv.server.peer.handshake import Refused, check_hello, read_hello
from raftkv.server.peer.requests import PeerRequests

PING_PATH: Final = "/raftkv/peer/ping/v1"


def answer_ping(request: web.BaseRequest, local: Local) -> web.Response:
    """Respond to a ping from a peer of this cluster, or refuse it with a reason."""
    try:
        hello = read_hello(request.headers)
        check_hello(hello, local.cluster_id, local.member_id)
    except Refused as refused:
        return web.Response(status=refused.status, text=refused.reason)
    return web.Response(headers=local.hello(hello.source).headers())


async def ping(requests: PeerRequests, peer: int, urls: Sequence[str], seconds: float) -> float:
    """Return the round-trip time to a peer in seconds, including the processing on both sides.

    Raises PeerUnavailable, also if the peer runs an older version without pings.
    """
    begin = time.perf_counter()  # finer than the event loop's clock
    async with requests.answered(peer, urls, PING_PATH, seconds) as response:
        if response.status != 200:
            raise PeerUnavailable(f"member {peer:x} does not support pings: its version is older")
        return time.perf_counter() - begin
