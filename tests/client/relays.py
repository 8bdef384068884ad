"""Relays and balancers that stand between a client and its members."""

import asyncio
from contextlib import suppress
from itertools import repeat

SECONDS = 60


class PausableRelay:
    """Forwards connections to the store while ``running`` is set, and is otherwise silent."""

    def __init__(self, url):
        self.running = asyncio.Event()
        self.running.set()
        self._targets = repeat(url)
        self._tasks = set()

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _accept(self, reader, writer):
        self._tasks.add(task := asyncio.create_task(self._serve(reader, writer)))
        task.add_done_callback(lambda _: writer.close())

    async def _serve(self, reader, writer):
        with suppress(OSError):
            port = int(next(self._targets).rpartition(":")[2])
            answers, requests = await asyncio.open_connection("127.0.0.1", port)
            await asyncio.gather(self._copy(reader, requests), self._copy(answers, writer))

    async def _copy(self, reader, writer):
        try:
            with suppress(OSError):
                while (data := await reader.read(65536)) and await self.running.wait():
                    writer.write(data)
        finally:
            writer.close()


class Balancer(PausableRelay):
    """Forwards each connection to the next of ``urls``, whatever the state of that member."""

    def __init__(self, urls):
        super().__init__("")
        self._targets = urls


async def stop(task):
    task.cancel()
    await asyncio.wait({task})
