"""A port of this machine that is kept, and at which connections are taken or refused as is wanted.

An ``asyncio.Server`` that is closed forgets what it has accepted and not handed over yet: nobody closes such
a connection, and who opened it waits. So connections are accepted here, and each one has a task until it is
over, whatever becomes of the port meanwhile.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Coroutine
from typing import Any

from raftkv.lab.cluster.layout import HOST

BACKLOG = 512

AGAIN_SECONDS = 1.0
"""How long nothing is accepted once there is no room for it."""

NO_ROOM = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)

Serve = Callable[[socket.socket, int], Coroutine[Any, Any, None]]


class Door:
    """Closed at first: who connects is refused. Raises OSError when the port is in use.

    ``serve`` gets each connection and the port that it comes from, and returns when the connection is over.
    """

    def __init__(self, port: int, serve: Serve) -> None:
        self.is_open = False
        self._port = port
        self._serve = serve
        self._loop = asyncio.get_running_loop()
        self._socket = _bound(port)
        self._served: set[asyncio.Task[None]] = set()
        self._again: asyncio.TimerHandle | None = None

    def open(self) -> None:
        """Take connections."""
        self.is_open = True
        self._socket.listen(BACKLOG)
        self._listen()

    def shut(self) -> None:
        """Refuse connections. Those that were taken go on, and the port stays nobody else's."""
        self._leave()
        self._socket = _bound(self._port)

    async def close(self) -> None:
        """Give up the port, and wait until every connection is over."""
        self._leave()
        if self._served:
            await asyncio.wait(self._served)

    def _listen(self) -> None:
        self._loop.add_reader(self._socket, self._accept)

    def _leave(self) -> None:
        self.is_open = False
        self._loop.remove_reader(self._socket)
        if self._again is not None:
            self._again.cancel()
        self._socket.close()

    def _accept(self) -> None:
        try:
            connection, address = self._socket.accept()
        except (BlockingIOError, ConnectionAbortedError):
            return  # who connected is gone again
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            self._loop.remove_reader(self._socket)  # which would call without a pause
            self._again = self._loop.call_later(AGAIN_SECONDS, self._listen)
            return
        connection.setblocking(False)  # noqa: FBT003  its only argument
        task = self._loop.create_task(self._serve(connection, address[1]))
        self._served.add(task)
        task.add_done_callback(self._served.discard)


def _bound(port: int) -> socket.socket:
    """Return a socket that has a port, at which who connects is refused until it listens. Raises OSError."""
    bound = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        bound.setblocking(False)  # noqa: FBT003
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((HOST, port))
    except OSError:
        bound.close()
        raise
    return bound
