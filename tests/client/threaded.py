"""An asyncio facade over ``BlockingClient``, so that one test runs on both clients.

Each call that ``Client`` awaits runs on a worker thread. A thread cannot be cancelled, so shared tests use
the clients' own ``timeout`` arguments.
"""

import asyncio
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial

from raftkv.client import BlockingClient, Client, Election, Held, Leadership, Lease, Txn, Watch, blocking
from raftkv.client.cluster import Cluster
from raftkv.client.live_copy import LiveCopy
from raftkv.client.lock import Acquisition
from raftkv.client.subscription import Subscription

COUNTERPARTS = {
    BlockingClient: Client,
    blocking.BlockingAcquisition: Acquisition,
    blocking.BlockingElection: Election,
    blocking.BlockingHeld: Held,
    blocking.BlockingLeadership: Leadership,
    blocking.BlockingLease: Lease,
    blocking.BlockingLiveCopy: LiveCopy,
    blocking.BlockingMembership: Cluster,
    blocking.BlockingSubscription: Subscription,
    blocking.BlockingTxn: Txn,
    blocking.BlockingWatch: Watch,
}

STARTED_BY_THE_CALL = {"lease", "live_copy", "observe", "watch"}
"""Methods that block in ``BlockingClient``, and return an object that starts later in ``Client``."""


@asynccontextmanager
async def threaded_client(*args, **kwargs):
    with ThreadPoolExecutor(32) as pool:
        client = BlockingClient(*args, **kwargs)
        try:
            yield Threaded(pool, client)
        finally:
            await asyncio.wrap_future(pool.submit(client.close))


class Threaded:
    """Gives a blocking object the interface of its asyncio counterpart."""

    def __init__(self, pool, target=None, create=None):
        self._pool = pool
        self._target = target
        self._create = create

    @property
    def _http(self):
        return self._target._client._http

    def __getattr__(self, name):
        value = getattr(self._target, name)
        if not callable(value):
            return self._wrap(value)

        def call(*args, **kwargs):
            bound = partial(value, *map(unwrap, args), **{key: unwrap(one) for key, one in kwargs.items()})
            if name in STARTED_BY_THE_CALL:
                return Threaded(self._pool, create=bound)
            counterpart = COUNTERPARTS.get(type(self._target), asyncio.Event)
            if name == "wait":
                return self._call(partial(bound, 30))
            if inspect.iscoroutinefunction(getattr(counterpart, name)):
                return self._call(bound)
            return self._wrap(bound())

        return call

    def _wrap(self, value):
        is_blocking = type(value) in COUNTERPARTS or isinstance(value, threading.Event)
        return Threaded(self._pool, value) if is_blocking else value

    async def _call(self, call):
        return self._wrap(await asyncio.wrap_future(self._pool.submit(call)))

    async def _started(self):
        if self._target is None:
            self._target = unwrap(await self._call(self._create))
        return self

    def __await__(self):
        return self._started().__await__()

    async def __aenter__(self):
        await self._started()
        self._block = ThreadPoolExecutor(1)  # a block is entered and left by one thread
        try:
            return self._wrap(await asyncio.wrap_future(self._block.submit(self._target.__enter__)))
        except BaseException:
            self._block.shutdown(wait=False)
            raise

    async def __aexit__(self, *error):
        with self._block:
            await asyncio.wrap_future(self._block.submit(self._target.__exit__, *error))

    def __aiter__(self):
        if isinstance(self._target, blocking.BlockingLiveCopy):  # each of its loops has its own position
            return Threaded(self._pool, iter(self._target))
        return self

    async def __anext__(self):
        await self._started()
        item = await self._call(partial(next, self._target, None))
        if item is None:
            raise StopAsyncIteration
        return item


def unwrap(value):
    return value._target if isinstance(value, Threaded) else value


CLIENTS = {"asyncio": Client, "blocking": threaded_client}
