"""Locks and elections as calls: whatever fails in them is told as code 2, Unknown, with the text as it is.

etcd runs both through a client of its own inside the server, and what comes back from that has lost its code.
The exception is a member that stops: that stays Unavailable, so that the client tries another member.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from raftkv.errors import NodeStopped, RaftKvError
from raftkv.server.api.status import CallFailed, status_of
from raftkv.server.runtime.streams import OpenStreams

Unary = Callable[[Any], Awaitable[Any]]
Stream = Callable[[Any], AsyncGenerator[Any, None]]


def failed(error: RaftKvError) -> CallFailed:
    """Return what is told in place of an error."""
    return CallFailed(status_of(error).text)


def recipe(call: Unary) -> Unary:
    """Return ``call`` with its errors as CallFailed."""

    async def answer(message: Any) -> Any:
        try:
            return await call(message)
        except NodeStopped:
            raise
        except RaftKvError as error:
            raise failed(error) from error

    return answer


def waiting_recipe(call: Unary, streams: OpenStreams) -> Unary:
    """Like ``recipe``, for a call that may wait indefinitely: it ends when the member begins to stop.

    The call removes its key from the queue before the client is answered, so a retry finds no stale key.
    """

    async def answer(message: Any) -> Any:
        async with streams.until_stopped():
            return await call(message)

    return recipe(answer)


def recipe_stream(call: Stream) -> Stream:
    """Return ``call``, which answers with many messages, with its errors as CallFailed."""

    async def answer(message: Any) -> AsyncGenerator[Any, None]:
        try:
            async with aclosing(call(message)) as responses:
                async for response in responses:
                    yield response
        except NodeStopped:
            raise
        except RaftKvError as error:
            raise failed(error) from error

    return answer
