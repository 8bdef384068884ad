"""A listening socket that can switch between accepting and refusing connections, and keeps its port.

A closed ``asyncio.Server`` leaks the connections that it has accepted but not yet handed over, and their
clients hang. This listener therefore accepts connections itself, and gives each a task that lasts until the
connection closes, whatever happens to the listener.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Coroutine
from typing import Any

from raftkv.lab.cluster.layout import HOST
from raftkv.platform.network import reuse_address

BACKLOG = 512

RETRY_SECONDS = 1.0
"""Seconds for which accepting pauses after the process runs out of descriptors or memory."""

RESOURCE_ERRORS = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)

Serve = Callable[[socket.socket, int], Coroutine[Any, Any, None]]


class ProxyListener:
    """A listener that refuses connections until ``open``. Raises OSError if the port is in use.

    ``serve`` receives each connection and its source port, and returns when the connection has closed.
    """

    def __init__(self, port: int, serve: Serve) -> None:
        self.is_open = False
        self._port = port
        self._serve = serve
        self._loop = asyncio.get_running_loop()
        self._socket = _bound(port)
        self._served: set[asyncio.Task[None]] = set()
        self._retry_timer: asyncio.TimerHandle | None = None

    def open(self) -> None:
        """Start accepting connections."""
        self.is_open = True
        self._socket.listen(BACKLOG)
        self._listen()

    def refuse(self) -> None:
        """Refuse new connections. Accepted ones continue, and the port stays bound."""
        self._close_socket()
        self._socket = _bound(self._port)

    async def close(self) -> None:
        """Release the port, and wait until every connection has closed."""
        self._close_socket()
        if self._served:
            await asyncio.wait(self._served)

    def _listen(self) -> None:
        self._loop.add_reader(self._socket, self._accept)

    def _close_socket(self) -> None:
        self.is_open = False
        self._loop.remove_reader(self._socket)
        if self._retry_timer is not None:
            self._retry_timer.cancel()
        self._socket.close()

    def accept_waiting(self) -> None:
        """Accept the connections that the kernel has already established."""
        while self.is_open and self._accept():
            pass

    def _accept(self) -> bool:
        """Accept one connection. Return whether another may be waiting."""
        try:
            connection, (_host, source_port) = self._socket.accept()
        except BlockingIOError:
            return False
        except ConnectionAbortedError:
            return True  # the client has already disconnected
        except OSError as error:
            if error.errno not in RESOURCE_ERRORS:
                raise
            self._loop.remove_reader(self._socket)  # otherwise the loop would spin on it
            self._retry_timer = self._loop.call_later(RETRY_SECONDS, self._listen)
            return False
        connection.setblocking(False)  # noqa: FBT003  its only argument
        task = self._loop.create_task(self._serve(connection, source_port))
        self._served.add(task)
        task.add_done_callback(self._served.discard)
        return True


def _bound(port: int) -> socket.socket:
    """Return a bound socket, which refuses connections until it listens. Raises OSError."""
    bound = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        bound.setblocking(False)  # noqa: FBT003
        reuse_address(bound)
        bound.bind((HOST, port))
    except OSError:
        bound.close()
        raise
    return bound
