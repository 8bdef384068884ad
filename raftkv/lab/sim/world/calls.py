"""The client's end of a gRPC call: the record of a request, and the stream that carries it."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftkv.lab.sim.failure import FactFields
from raftkv.lab.sim.world.loop import SimLoop
from raftkv.lab.sim.world.watch_text import text_of
from raftkv.raft import Configuration
from raftkv.server.config import Config

LATENCY_SECONDS = 0.0005
"""One-way latency between a client and a member."""

WINDOW = 8
"""Responses that a client buffers unread. With that many, it stops opening its flow-control window."""


class Metadata(NamedTuple):
    """The metadata of a call. Without a ``token``, the client presents a certificate for ``user``."""

    user: str = ""
    token: str = ""
    timeout_seconds: float | None = None
    needs_leader: bool = False


NO_METADATA = Metadata()


@dataclass(slots=True, eq=False)
class ApiCall:
    """One request, its result, and the log indexes that bound the state which it may have seen."""

    request: Any
    metadata: Metadata
    number: int
    """Its position among all calls of the run, from 1."""
    client: int
    member: int
    begun: float
    floor: int
    """The highest index that any member had committed when the request was sent."""

    operation: int = 0
    """The number of the operation that waits for it, or 0 if a session has sent it in the background."""

    handler: Callable[[Any], Coroutine[Any, Any, object]] | None = None
    """Stands in for the service method of a unary call, so that a check can act on both sides of it."""

    config: Config | None = None
    """The member's configuration, or None if the request never arrived."""
    before: int = 0
    """The member's applied index on arrival. ``after`` is that index when the call ended there."""
    after: int = 0
    clock_before: float = 0.0
    """The member's own clock on arrival. ``clock_after`` is None until the call has ended there."""
    clock_after: float | None = None
    tokens_lost_up_to: int = 0
    """The index up to which a restart or a snapshot had made the member forget tokens by then."""
    configurations: tuple[Configuration, ...] = ()
    """The newest configuration in the member's log on arrival, and when the call ended there."""
    answer: Any = None
    """The response or the error with which the member ended the call."""

    ended: float | None = None
    ceiling: int = 0
    """The highest index that any member had committed when the client got the result."""
    result: Any = None
    """The response or the error that the client got, or None if the outcome is unknown."""

    @property
    def user(self) -> str:
        """The user that the client claims to be, or ""."""
        return self.metadata.user

    def facts(self, *, log_index: int = 0, revision: int = 0, answer: object = None) -> FactFields:
        """Return the facts of a failure that is about this call, or about one ``answer`` on its stream."""
        answer = self.answer if answer is None else answer
        return FactFields(
            members=(self.member,),
            log_index=log_index,
            revision=revision,
            client=self.client,
            request=text_of(self.request),
            call=self.number,
            operation=self.operation,
            answer="" if answer is None else text_of(answer),
        )


class ClientStream:
    """One gRPC call, which begins with the request of ``call``.

    The client of a unary call gets the response from the future ``over``. Any other reads ``responses``, and
    may ``send`` more requests. Cancelling ``over`` resets the stream.
    """

    def __init__(self, loop: SimLoop, call: ApiCall, *, is_unary: bool = False) -> None:
        """Create the stream of ``call``. The future ``over`` gets the call's final response or error."""
        self.call = call
        self.is_unary = is_unary
        self.over: asyncio.Future[Any] = loop.create_future()
        self.arrived = [call]
        """The requests that have reached the member's machine."""
        self.unread = 0
        """The responses that the member has sent, and of which it does not know yet that they were read."""
        self.skipped_entries: list[range] = []
        """For each snapshot that the member installed during this call, the indexes that it did not apply."""
        self.wake_member: Callable[[], object] = lambda: None
        """Called when a request has arrived, or the window has opened again."""
        self._loop = loop
        self._responses: deque[Any] = deque()
        self._reader: asyncio.Future[None] | None = None
        self.over.add_done_callback(self._ended)

    def after_latency(self, callback: Callable[..., object], *arguments: object) -> None:
        """Call a function when a message that is sent now arrives at the other end."""
        self._loop.call_world_at(self._loop.now + LATENCY_SECONDS, callback, *arguments)

    # ---------------------------------------------------------------- for the client

    def send(self, call: ApiCall) -> None:
        """Send another request, without waiting for the responses to earlier ones."""
        self.after_latency(self._request_arrived, call)

    async def responses(self) -> AsyncGenerator[Any]:
        """Yield the responses, then raise the stream's error if it has one."""
        while True:
            while self._responses:
                self.after_latency(self._was_read)  # flow control: tell the member that there is room
                yield self._responses.popleft()
            if self.over.done():
                await self.over  # raises the error, if any
                return
            self._reader = self._loop.create_future()
            await self._reader

    def _request_arrived(self, call: ApiCall) -> None:
        self.arrived.append(call)
        self.wake_member()

    def _was_read(self) -> None:
        self.unread -= 1
        if self.unread == WINDOW - 1:
            self.wake_member()

    # ---------------------------------------------------------------- for the member

    def respond(self, response: Any) -> None:
        """Send one response of a stream."""
        self.unread += 1
        self.after_latency(self._response_arrived, response)

    def finish(self) -> None:
        """End the call with ``call.answer``."""
        self.after_latency(self._end_arrived)

    def _response_arrived(self, response: Any) -> None:
        if not self.over.done():
            self._responses.append(response)
            self._wake_reader()

    def _end_arrived(self) -> None:
        """Give the client the call's final response or error, unless the call is already over for it."""
        if self.over.done():
            return
        if isinstance(self.call.answer, Exception):
            self.over.set_exception(self.call.answer)
        else:
            self.over.set_result(self.call.answer)

    def _ended(self, over: asyncio.Future[Any]) -> None:
        if not over.cancelled():
            over.exception()  # mark it as retrieved, since the client may be gone
        self._wake_reader()

    def _wake_reader(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)
