import asyncio
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from raftkv.errors import PeerUnavailable
from raftkv.server.node.transport import Receiver, Standing
from raftkv.server.peer.context import NO_MEMBER, Local, Refusals
from raftkv.server.peer.handshake import Refused, check_hello, read_hello
from raftkv.server.peer.requests import PeerRequests

ASK_PATH: Final = "/raftkv/peer/ask/v1"

MAX_QUESTION_BYTES: Final = 64 * 1024
MAX_ANSWER_BYTES: Final = 16 * 1024 * 1024

MAX_QUESTIONS: Final = 2048
"""Concurrent RPCs that a member serves; further ones get status 503."""


class QuestionServer:
    """Serves the RPCs of other members, up to ``MAX_CONCURRENT_RPCS`` at a time."""

    def __init__(self, local: Local, refusals: Refusals) -> None:
        self._local = local
        self._refusals = refusals
        self._under_way = 0

    async def answer(self, request: web.BaseRequest, receiver: Receiver | None) -> web.Response:
        """Return the node's response, or a refusal. ``receiver`` is None while the node is not running."""
        try:
            hello = read_hello(request.headers)
            check_hello(hello, self._local.cluster_id, self._local.member_id)
            receiver = self._local.admit(hello.source, receiver, Standing.MEMBER)
            if self._under_way >= MAX_QUESTIONS:
                raise Refused(503, f"{MAX_QUESTIONS} RPCs are already in flight", hello.source)
            self._under_way += 1
            try:
                question = await _read_question(request, self._local.timing.stall)
                answer = await receiver.answer(question)
            finally:
                self._under_way -= 1
        except Refused as refused:
            if refused.status == NO_MEMBER:
                self._refusals.tell(refused.peer, refused.reason)
            return web.Response(status=refused.status, text=refused.reason)
        headers = self._local.hello(hello.source).headers()
        return web.Response(body=answer, headers=headers, content_type="application/octet-stream")


async def _read_question(request: web.BaseRequest, seconds: float) -> bytes:
    length = request.content_length
    if length is None or not 0 < length <= MAX_QUESTION_BYTES:
        raise Refused(413, f"an RPC needs a Content-Length of 1 to {MAX_QUESTION_BYTES} bytes")
    try:
        async with asyncio.timeout(seconds):
            return await request.content.readexactly(length)
    except (TimeoutError, asyncio.IncompleteReadError):
        raise Refused(408, f"the RPC body did not arrive within {seconds} s") from None


async def ask(
    requests: PeerRequests, peer: int, urls: Sequence[str], question: bytes, seconds: float
) -> bytes:
    """Send an RPC and return the response. Raises PeerUnavailable; the peer may then have executed it."""
    async with requests.answered(peer, urls, ASK_PATH, seconds, question) as response:
        if response.status != 200:
            raise PeerUnavailable(f"member {peer:x} does not support RPCs: its version is older")
        length = response.content_length
        if length is None or length > MAX_ANSWER_BYTES:
            raise PeerUnavailable(f"member {peer:x}: a response of {length} bytes")
        return await response.content.readexactly(length)
