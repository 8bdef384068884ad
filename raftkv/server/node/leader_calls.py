"""Asking the leader, wherever it is: a client may ask any member for what only the leader knows or can do."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from raftkv.errors import (
    LeaderMoving,
    NodeStopped,
    NoLeader,
    NotLeader,
    PeerUnavailable,
    RaftKvError,
    RequestTimedOut,
)
from raftkv.raft import NO_NODE
from raftkv.server.node.questions import (
    Question,
    decode_answer,
    decode_question,
    encode_answer,
    encode_question,
    encode_refusal,
)
from raftkv.server.node.transport import Transport


class LeaderCalls:
    """Forwards requests to the leader, and serves the requests that other members send here.

    ``handle`` executes a request on this node, and raises NotLeader if it is not the leader. ``timeout`` is
    the seconds to spend on one request, and ``pause`` the seconds between two attempts.
    """

    def __init__(
        self,
        member_id: int,
        transport: Transport,
        leader: Callable[[], int],
        answer: Callable[[Question], Awaitable[Any]],
        *,
        timeout: float,
        pause: float,
    ) -> None:
        self._member_id = member_id
        self._transport = transport
        self._leader = leader
        self._answer = answer
        self._timeout = timeout
        self._pause = pause
        self._changed = asyncio.Event()
        self._stopping = False

    def leader_changed(self) -> None:
        """Wake the calls that are waiting for a leader."""
        self._changed.set()

    def stop(self) -> None:
        """Fail the calls that are waiting for a leader, and later ones, with NodeStopped."""
        self._stopping = True
        self._changed.set()

    async def ask(self, question: Question) -> Any:
        """Execute a request on the leader at most once, and return the result.

        It is retried only after NotLeader or LeaderMoving, which mean that it was not executed. Raises
        NoLeader (not executed), PeerUnavailable (outcome unknown), PeerProtocolError, NodeStopped, or the
        leader's error.
        """
        until = asyncio.get_running_loop().time() + self._timeout
        while True:
            try:
                return await self._ask_once(question, until, self._timeout)
            except (NotLeader, LeaderMoving):
                await self._pause_before(until, NoLeader("none of the members contacted was the leader"))

    async def ask_again(self, question: Question, patience: float) -> Any:
        """Execute an idempotent request on the leader, and retry until it responds.

        Each attempt goes to the current leader and takes at most ``attempt_seconds``. Raises NoLeader,
        RequestTimedOut, PeerProtocolError, NodeStopped, or the leader's error.
        """
        until = asyncio.get_running_loop().time() + self._timeout
        while True:
            try:
                return await self._ask_once(question, until, patience)
            except (NotLeader, LeaderMoving):
                await self._pause_before(until, NoLeader("none of the members contacted was the leader"))
            except (PeerUnavailable, RequestTimedOut):
                await self._pause_before(until, RequestTimedOut("the leader did not respond"))

    async def _ask_once(self, question: Question, until: float, patience: float) -> Any:
        leader = await self._find_leader(until)
        if leader == self._member_id:
            return await self._answer(question)
        seconds = min(patience, until - asyncio.get_running_loop().time())
        return decode_answer(await self._transport.ask(leader, encode_question(question), seconds))

    async def _pause_before(self, until: float, error: RaftKvError) -> None:
        """Sleep before the next attempt, or raise ``error`` if the deadline has passed."""
        if asyncio.get_running_loop().time() >= until:
            raise error
        await asyncio.sleep(self._pause)

    async def serve(self, data: bytes) -> bytes:
        """Execute another member's encoded request, and return the encoded result or error."""
        try:
            return encode_answer(await self._answer(decode_question(data)))
        except RaftKvError as error:
            return encode_refusal(error)

    async def _find_leader(self, until: float) -> int:
        try:
            async with asyncio.timeout_at(until):
                while True:
                    if self._stopping:
                        raise NodeStopped("the member is stopping")
                    self._changed.clear()
                    if (leader := self._leader()) != NO_NODE:
                        return leader
                    await self._changed.wait()
        except TimeoutError:
            raise NoLeader("no leader was found in time") from None
