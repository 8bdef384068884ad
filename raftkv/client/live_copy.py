"""A live copy of a prefix: one read of all its keys, and then a watch from the next revision."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from functools import partial
from typing import Self

from raftkv.client import ops, timers
from raftkv.client.arguments import duration
from raftkv.client.copy_position import CopyPosition
from raftkv.client.errors import Compacted, FutureRevision, StoreReplaced
from raftkv.client.http import Http
from raftkv.client.keys import Text
from raftkv.client.prefix_state import PrefixState
from raftkv.client.ranges import read_range
from raftkv.client.subscription import Subscription
from raftkv.schema.kv import RangeRequest

NOT_OPEN = "the live copy has not read its keys yet: write `async with client.live_copy(prefix) as copy:`"


class _Follower:
    """The task that keeps a copy up to date. ``changed`` is set for each new ``state``, and when it ends."""

    def __init__(self, http: Http, request: RangeRequest) -> None:
        self.state: PrefixState | None = None
        self.changed = asyncio.Event()
        self._http = http
        self._request = request
        self.task = http.spawn(self._follow())
        self.task.add_done_callback(lambda _: self.changed.set())

    async def _follow(self) -> None:
        while not self._http.closed:
            with suppress(Compacted, FutureRevision, StoreReplaced):
                await self._read_and_watch()

    async def _read_and_watch(self) -> None:
        """Only the first read is subject to the client's timeout. Later ones wait through any outage."""
        http, request = self._http, self._request
        found = await read_range(
            partial(http.call, seconds=None if self.state is None else math.inf), request
        )
        position = CopyPosition(request.key, request.range_end, PrefixState(found.revision, found.kvs))
        del found  # or its pairs would stay in memory after they have been replaced
        if (
            self.state is None
            or self.state.revision != position.state.revision
            or self.state != position.state
        ):
            self._publish(position.state)
        with closing(Subscription(http, position, timeout=math.inf)) as changes:
            async for _ in changes:
                if position.has_reconnected:
                    return
                self._publish(position.state)

    def _publish(self, state: PrefixState) -> None:
        self.state = state
        self.changed.set()


class LiveCopy:
    """The keys under a prefix, which a task keeps up to date whether or not anybody reads them.

    ``state`` is the newest state. Each loop gives that state, and then waits for each newer one; a slow
    reader skips some. With ``async with``, the keys are read before the block starts. The copy ends with the
    block, with ``close``, with the client, or on garbage collection.

    After a lost connection, it reads all keys again. Permanent errors are raised to its readers.
    """

    def __init__(self, http: Http, prefix: Text) -> None:
        self._follower: _Follower | None = None
        request = ops.get_prefix(prefix).request_range
        assert request is not None
        self._http = http
        self._request = request
        self._returned: PrefixState | None = None  # the last result of ``next``
        self._is_closed = False

    async def __aenter__(self) -> Self:
        try:
            await self._other_than(None)
        except BaseException:
            self.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

    async def __aiter__(self) -> AsyncIterator[PrefixState]:
        state = None
        while (state := await self._other_than(state)) is not None:
            yield state

    async def __anext__(self) -> PrefixState:
        return await self.next()

    @property
    def state(self) -> PrefixState:
        """The newest state, without a request. It lags behind the store, and is not updated in an outage."""
        if self._follower is None or (state := self._newest(self._follower)) is None:
            raise RuntimeError(NOT_OPEN)
        return state

    async def next(self, timeout: float | None = None) -> PrefixState:  # noqa: ASYNC109 - as for a watch
        """Return the newest state, once it is not the one that this method has returned last.

        Raises TimeoutError after ``timeout`` seconds, and StopAsyncIteration if the copy ends.
        """
        with suppress(TimeoutError):
            async with timers.Timeout(math.inf if timeout is None else duration("timeout", timeout)):
                if (state := await self._other_than(self._returned)) is None:
                    raise StopAsyncIteration
                self._returned = state
                return state
        raise TimeoutError("nothing changed in time")

    def unread(self, state: PrefixState) -> None:
        """Let ``next`` go on as if it had not returned this state."""
        if self._returned is state:
            self._returned = None

    def close(self) -> None:
        """Stop following the store, and end the iteration. ``state`` no longer changes."""
        self._is_closed = True
        if self._follower is not None and not self._follower.task.get_loop().is_closed():
            self._follower.task.cancel()

    async def _other_than(self, known: PrefixState | None) -> PrefixState | None:
        """Wait for a state other than the known one. Return None if the copy ends first."""
        while not (self._is_closed or self._http.closed):
            follower = self._follower = self._follower or _Follower(self._http, self._request)
            if (state := self._newest(follower)) is not known:
                return state
            if follower.task.done():
                break
            follower.changed.clear()
            await follower.changed.wait()
        return None

    @staticmethod
    def _newest(follower: _Follower) -> PrefixState | None:
        """Return the follower's state, or raise the error that has ended it."""
        if follower.task.done() and not follower.task.cancelled():
            follower.task.result()
        return follower.state
