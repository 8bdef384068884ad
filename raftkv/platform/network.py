"""Event loops and sockets."""

import errno
import os
import selectors
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio

RESERVES_PORTS = sys.platform == "linux"
"""Whether a server can bind beside an idle socket with ``reuse_address``, which keeps others off the port."""


def loop_factory(*, subprocesses: bool = False) -> Callable[[], asyncio.AbstractEventLoop]:
    """Return the factory of the fastest event loop: uvloop's, if that is installed.

    On Windows no loop supports both ``add_reader``, which a member needs, and subprocesses.
    ``subprocesses`` chooses between the two.
    """
    import asyncio  # slow to import, and the commands that only probe ports do not need it

    if sys.platform == "win32":
        return asyncio.ProactorEventLoop if subprocesses else asyncio.SelectorEventLoop
    try:
        import uvloop
    except ImportError:
        return asyncio.SelectorEventLoop
    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


def set_keepalive_times(connected: socket.socket, idle: float, interval: float, probes: int) -> None:
    """Set the times of TCP keepalive, in seconds, as far as the system can. 0 keeps the system's value."""
    idle_option = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # macOS
    for name, value in ((idle_option, idle), ("TCP_KEEPINTVL", interval), ("TCP_KEEPCNT", probes)):
        if value:
            whole = min(max(round(value), 1), 32_767)  # Linux's range
            with suppress(AttributeError, OSError):
                connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), whole)


def fork_safe_selector() -> selectors.BaseSelector:
    """Return a selector without state in the kernel. A forked child would share an epoll or a kqueue."""
    return getattr(selectors, "PollSelector", selectors.SelectSelector)()


def reuse_address(unbound: socket.socket) -> None:
    """Let a socket bind to a port that has connections in TIME_WAIT.

    Windows allows that anyway, and its ``SO_REUSEADDR`` would let the socket take a port that is in use.
    """
    if sys.platform != "win32":
        unbound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def duplicate_socket(descriptor: int) -> socket.socket:
    """Return a new socket object with its own descriptor for the same connection or listener."""
    return socket.socket(fileno=socket.dup(descriptor) if sys.platform == "win32" else os.dup(descriptor))


def unix_socket(kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    """Return a new Unix domain socket. Raises ``OSError`` on Windows."""
    if not hasattr(socket, "AF_UNIX"):
        raise OSError(errno.EAFNOSUPPORT, "unix sockets need Linux, macOS or WSL; use http://127.0.0.1:PORT")
    return socket.socket(socket.AF_UNIX, kind)
