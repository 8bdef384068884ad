"""How connections are accepted, where asyncio's server falls short: until the end, and before TLS.

Given a context, it tells of a connection only when that has shaken hands: who never does would not be
counted, and could take all files of this member. So each is taken as it comes, counted, and begun anew.
"""

import asyncio
import os
from collections.abc import Callable, Sequence
from socket import socket
from ssl import SSLContext
from typing import Final, Generic, TypeVar, cast

HANDSHAKE_SECONDS: Final = 10.0

FEW: Final = 16
"""So many that shake hands are not why there is no room, and may end it."""

P = TypeVar("P", bound=asyncio.BaseProtocol)


async def accept_no_more(servers: Sequence[asyncio.Server]) -> None:
    """Close ``servers``, and return when all that they had accepted has come to its protocol.

    A server of asyncio's that is closed in the turn of the loop in which it accepts forgets that connection,
    and its socket stays open. One of uvloop's accepts until it is closed, whatever is done to its sockets.
    """
    loop = asyncio.get_running_loop()
    for one in (one for server in servers for one in server.sockets):
        loop.remove_reader(one.fileno())
    await _let_protocols_begin()
    for server in servers:
        server.close()
    await _let_protocols_begin()


async def _let_protocols_begin() -> None:
    await asyncio.sleep(0)  # makes the transports
    await asyncio.sleep(0)  # tells the protocols


class Handshakes(Generic[P]):
    """Makes the protocols for ``create_server``, and lets what they take go on as yours.

    ``begin`` returns who takes a connection once it is safe, or None if there are too many; ``failed`` is
    told of one that never was, maybe twice. ``context`` is asked for each time.

    When there are too many, who has taken longest makes room: strangers who never shake hands would keep all
    others out, and members from each other.
    """

    def __init__(
        self,
        context: Callable[[], SSLContext],
        begin: Callable[[], P | None],
        failed: Callable[[P], None],
        seconds: float = HANDSHAKE_SECONDS,
    ) -> None:
        self._context = context
        self._begin = begin
        self._failed = failed
        self._seconds = seconds
        self._tasks: set[asyncio.Task[None]] = set()
        self._under_way: dict[asyncio.Task[None], P] = {}  # oldest first; none that had to make room
        self._is_over = False

    def __call__(self) -> asyncio.Protocol:
        """Return what takes one connection."""
        return _BeforeTls(self._accept)

    async def end(self) -> None:
        """End those that are going on, and return when their connections are closed."""
        self._is_over = True  # some may have been accepted that are not here yet
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.sleep(0)  # a transport closes its socket in the next turn of the loop

    def _accept(self, file: int) -> None:
        """Begin TLS on the socket of a connection, of which the caller keeps and closes its own handle."""
        if self._is_over:
            return
        try:
            client = socket(fileno=os.dup(file))
        except OSError:
            return  # there is no file left for it
        protocol = self._begin() or self._begin_instead()
        if protocol is None:
            client.close()
        else:
            task = asyncio.create_task(self._shake_hands(protocol, client))
            self._tasks.add(task)
            self._under_way[task] = protocol
            task.add_done_callback(self._done)

    def _begin_instead(self) -> P | None:
        """Let the oldest handshake make room for a connection, unless there are few."""
        if len(self._under_way) <= FEW:
            return None
        oldest = next(iter(self._under_way))
        oldest.cancel()
        self._failed(self._under_way.pop(oldest))
        return self._begin()

    def _done(self, task: "asyncio.Task[None]") -> None:
        self._tasks.discard(task)
        self._under_way.pop(task, None)

    async def _shake_hands(self, protocol: P, client: socket) -> None:
        is_safe = False
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: protocol, client, ssl=self._context(), ssl_handshake_timeout=self._seconds
            )
            is_safe = True
        except OSError:  # ssl's errors too: no TLS, none that both know, too late, or gone
            pass
        finally:
            if not is_safe:
                self._failed(protocol)


class _BeforeTls(asyncio.Protocol):
    """A connection that is to begin with TLS."""

    def __init__(self, accept: Callable[[int], None]) -> None:
        self._accept = accept

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Pass the socket on."""
        self._accept(transport.get_extra_info("socket").fileno())
        cast("asyncio.Transport", transport).abort()
