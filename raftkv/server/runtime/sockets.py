"""Listening sockets beyond one address per URL: dual-stack wildcards, unix sockets, and systemd's socket."""

import asyncio
import errno
import os
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from raftkv.errors import ConfigError
from raftkv.platform.limits import open_file_limit
from raftkv.platform.network import set_keepalive_times, unix_socket
from raftkv.text.urls import HTTP_PORT, unix_path

_OTHER_WILDCARD = {"0.0.0.0": "::", "::": "0.0.0.0"}  # noqa: S104 - only for a URL that names a wildcard

KEEPALIVE_SECONDS = 30.0
"""Silence after which the system probes a client, and the interval of its probes, as in etcd."""


def enable_keepalive(transport: asyncio.BaseTransport) -> None:
    """Let the system find out if a client vanishes without closing its connection."""
    connected = transport.get_extra_info("socket")
    if connected is not None and connected.family in (socket.AF_INET, socket.AF_INET6):
        with suppress(OSError):  # the client may have left already
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        set_keepalive_times(connected, KEEPALIVE_SECONDS, KEEPALIVE_SECONDS, probes=0)


def reserved_files() -> int:
    """Return the file descriptors that clients can never take: a member exits if it cannot open its WAL.

    The peer listener may take half of them. The rest cover the WAL, the metrics listener and all other files.
    """
    files = open_file_limit()
    return min(512, 144 + files // 16, files * 5 // 8)


class Binder:
    """Binds the URLs of one listener, and remembers the socket files that it has created."""

    def __init__(self) -> None:
        self._files: list[str] = []

    async def bind(
        self, url: str, accept: Callable[[], asyncio.BaseProtocol], backlog: int = 100
    ) -> asyncio.Server:
        """Listen on a TCP address or a unix socket. Raises OSError."""
        loop = asyncio.get_running_loop()
        if path := unix_path(url):
            bound = bind_unix(path)
            self._files.append(path)
            server = await loop.create_server(accept, sock=bound, backlog=backlog, start_serving=False)
        else:
            parts = urlsplit(url)
            port = HTTP_PORT if parts.port is None else parts.port
            server = await loop.create_server(
                accept, parts.hostname, port, backlog=backlog, start_serving=False
            )
        return await _start_serving(server)

    def remove_files(self) -> None:
        """Delete the socket files. Do so before closing the sockets, or a successor's could be deleted."""
        while self._files:
            remove_unix(self._files.pop())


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
    loop = asyncio.get_running_loop()
    return await _start_serving(
        await loop.create_server(accept, sock=bound, backlog=backlog, start_serving=False)
    )


async def _start_serving(server: asyncio.Server) -> asyncio.Server:
    """Start a server, or close it. A cancelled ``create_server`` that does this itself keeps the port."""
    try:
        await server.start_serving()
    except BaseException:
        server.close()
        raise
    return server


def bind_unix(path: str) -> socket.socket:
    """Return a socket bound to ``path``, replacing only a socket file that nothing listens on.

    Raises OSError.
    """
    if Path(path).is_socket() and _is_abandoned(path):
        Path(path).unlink()
    bound = unix_socket()
    try:
        bound.bind(path)
    except OSError:
        bound.close()
        raise
    return bound


async def check_bindable(urls_by_flag: Mapping[str, Sequence[str]]) -> None:
    """Raise ConfigError for a URL that the member could not listen on. This accepts no connection."""
    flag_of: dict[tuple[object, ...], str] = {}
    for flag, urls in urls_by_flag.items():
        for url in urls:
            try:
                addresses = await _try_binding(url)
            except OSError as error:
                raise ConfigError(f"--{flag} {url}: {error.strerror or error}") from error
            for address in addresses:
                if address in flag_of:
                    raise ConfigError(f"--{flag} {url}: the address is in use by --{flag_of[address]}")
                flag_of[address] = flag


async def _try_binding(url: str) -> list[tuple[object, ...]]:
    """Bind a URL without listening, release it again, and return the fixed addresses that it takes."""
    if path := unix_path(url):
        _check_unix(path)
        return [(path,)]
    parts = urlsplit(url)
    if not parts.port:
        return []
    loop = asyncio.get_running_loop()
    server = await loop.create_server(asyncio.Protocol, parts.hostname, parts.port, start_serving=False)
    addresses = [tuple(one.getsockname()[:2]) for one in server.sockets]
    server.close()
    return addresses


def _check_unix(path: str) -> None:
    if not Path(path).parent.exists():
        return  # it may be the data directory, which the start creates
    if not Path(path).is_socket():
        bind_unix(path).close()
        remove_unix(path)
    elif not _is_abandoned(path):
        raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))


def _is_abandoned(socket_file: str) -> bool:
    with unix_socket() as probe:
        probe.setblocking(False)  # noqa: FBT003 - takes no keyword
        return probe.connect_ex(socket_file) == errno.ECONNREFUSED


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
