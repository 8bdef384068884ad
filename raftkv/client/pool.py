"""The asyncio client's pool of connections."""

from typing import Any
from weakref import WeakKeyDictionary, WeakSet

import aiohttp
from aiohttp.connector import Connection

from raftkv.client.continuity import current_read
from raftkv.client.timers import silence

_NO_TIMEOUT = aiohttp.ClientTimeout()


class Pool(aiohttp.TCPConnector):
    """A pool that can retire its connections. Behind one address, any of them may lead to a frozen member."""

    def __init__(self) -> None:
        super().__init__(limit=0)  # each stream and each waiting lock holds a connection
        self._requests = 0
        self._retired: WeakSet[object] = WeakSet()
        self._numbers: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        """For each connection, the number of the request that opened it."""

    def retire(self) -> None:
        """Make later requests use new connections. Requests in flight go on."""
        self._retired.update(self._numbers)

    async def connect(
        self,
        req: aiohttp.ClientRequest,
        traces: Any,
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109
    ) -> Connection:
        """Return a connection that is not retired. The timeout is ours, for the reasons in ``timers``."""
        assert timeout.connect is not None, "each request sets it"
        request = self._requests = self._requests + 1
        async with silence(timeout.connect):
            while True:
                connection = await super().connect(req, traces, _NO_TIMEOUT)
                if connection.protocol not in self._retired:
                    number = self._numbers.setdefault(connection.protocol, request)
                    if read := current_read.get():
                        read.note_connection(number, self._requests)
                    return connection
                connection.close()
