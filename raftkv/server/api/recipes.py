from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from raftkv.errors import NodeStopped, RaftKvError
from raftkv.server.api.status import CallFailed, status_of
from raftkv.server.runtime.streams import OpenStreams

Unary = Callable[[Any], Awaitable[Any]]
Stream = Callable[[Any], AsyncGenerator[Any, None]]


def _as_unknown(error: RaftKvError) -> CallFailed:
    """Convert an error of a lock or election call to code 2 (Unknown), keeping its text.

    etcd runs these calls through a client inside the server, which loses the code. The wrappers below make an
    exception for a member that is stopping: that stays Unavailable, so the client tries another member.
    """
    return CallFailed(status_of(error).text)


def _concurrency_call(call: Unary) -> Unary:
    """Wrap a lock or election method so that its errors have code Unknown."""

    async def answer(message: Any) -> Any:
        try:
            return await call(message)
        except NodeStopped:
            raise
        except RaftKvError as error:
            raise _as_unknown(error) from error

    return answer


def _blocking_call(call: Unary, streams: OpenStreams) -> Unary:
    """Like ``_concurrency_call``, for a method that may block: it ends when the member starts to stop.

    The method removes its key from the queue before the client is answered, so a retry finds no stale key.
    """

    async def answer(message: Any) -> Any:
        async with streams.until_stopped():
            return await call(message)

    return _concurrency_call(answer)


def _concurrency_stream(call: Stream) -> Stream:
    """Like ``_concurrency_call``, for a method with a stream of responses."""

    async def answer(message: Any) -> AsyncGenerator[Any, None]:
        try:
            async with aclosing(call(message)) as responses:
                async for response in responses:
                    yield response
        except NodeStopped:
            raise
        except RaftKvError as error:
            raise _as_unknown(error) from error

    return answer
