"""The asyncio client's pool of connections."""

from contextvars import ContextVar
from typing import Any
from weakref import WeakKeyDictionary

import aiohttp
from aiohttp.connector import Connection

from raftkv.client.timers import silence

_NO_TIMEOUT = aiohttp.ClientTimeout()


class Pool(aiohttp.TCPConnector):
    """A pool that can retire its connections. Behind one address, any of them may lead to a frozen member.

    ``epoch`` is replaced by a new object whenever another store may have begun to answer, as on a new
    connection. Each request records the epoch in which it got its connection in ``epoch_of_request``.
    """

    def __init__(self, epoch_of_request: ContextVar[object]) -> None:
        super().__init__(limit=0)  # each stream and each waiting lock holds a connection
        self.epoch = object()
        self._epoch_of_request = epoch_of_request
        self._generation = 0
        self._generations: WeakKeyDictionary[object, int] = WeakKeyDictionary()

    def retire(self) -> None:
        """Make later requests use new connections. Requests in flight go on."""
        self._generation += 1
        self.epoch = object()

    async def connect(
        self,
        req: aiohttp.ClientRequest,
        traces: Any,
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109
    ) -> Connection:
        """Return a connection that is not retired. The timeout is ours, for the reasons in ``timers``."""
        assert timeout.connect is not None, "each request sets it"
        async with silence(timeout.connect):
            while True:
                connection = await super().connect(req, traces, _NO_TIMEOUT)
                if connection.protocol not in self._generations:
                    self._generations[connection.protocol], self.epoch = self._generation, object()
                if self._generations[connection.protocol] == self._generation:
                    self._epoch_of_request.set(self.epoch)
                    return connection
                connection.close()
