"""Listening sockets beyond one address per URL: dual-stack wildcards, unix sockets, and systemd's socket."""

import asyncio
import errno
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from raftkv.platform.limits import open_file_limit
from raftkv.platform.network import unix_socket

_OTHER_WILDCARD = {"0.0.0.0": "::", "::": "0.0.0.0"}  # noqa: S104 - only for a URL that names a wildcard


def reserved_files() -> int:
    """Return the file descriptors that clients can never take: a member exits if it cannot open its WAL.

    The peer listener may take half of them. The rest cover the WAL, the metrics listener and all other files.
    """
    files = open_file_limit()
    return min(512, 144 + files // 16, files * 5 // 8)


async def listen_on_other_family(
    server: asyncio.Server, accept: Callable[[], asyncio.BaseProtocol], backlog: int = 100
) -> asyncio.Server | None:
    """If ``server`` listens on the wildcard of IPv4 or IPv6, also listen on the other one, as Go does.

    Returns None if it does not, if the machine lacks the other family, or if the port is taken there. Call
    this after all URLs are bound, so that one which names the other family itself has precedence.
    """
    first = server.sockets[0]
    if first.family not in (socket.AF_INET, socket.AF_INET6):
        return None
    host, port = first.getsockname()[:2]
    if host not in _OTHER_WILDCARD:
        return None
    family = socket.AF_INET6 if first.family == socket.AF_INET else socket.AF_INET
    try:
        bound = socket.create_server((_OTHER_WILDCARD[host], port), family=family, backlog=backlog)
    except OSError:
        return None
    return await asyncio.get_running_loop().create_server(accept, sock=bound, backlog=backlog)


def bind_unix(path: str) -> socket.socket:
    """Return a socket bound to ``path``, replacing only a socket file that nothing listens on.

    Raises OSError.
    """
    if Path(path).is_socket():
        with unix_socket() as probe:
            probe.setblocking(False)  # noqa: FBT003 - takes no keyword
            if probe.connect_ex(path) == errno.ECONNREFUSED:
                Path(path).unlink()
    bound = unix_socket()
    try:
        bound.bind(path)
    except OSError:
        bound.close()
        raise
    return bound


def remove_unix(path: str) -> None:
    """Delete a file if it is still a socket. One that remains is replaced at the next start."""
    with suppress(OSError):
        if Path(path).is_socket():
            Path(path).unlink()


def notify_ready() -> None:
    """Send ``READY=1`` to a service manager that waits for it (sd_notify(3)). Raises OSError."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with unix_socket(socket.SOCK_DGRAM) as manager:
            manager.setblocking(False)  # noqa: FBT003 - takes no keyword
            manager.sendto(b"READY=1", f"\0{address[1:]}" if address.startswith("@") else address)
