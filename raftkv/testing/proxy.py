"""A proxy between a program under test and its cluster, which a test can cut and heal."""

import asyncio
import threading
from collections.abc import Callable, Collection, Sequence
from random import Random

from raftkv.lab.cluster import MemberPlace, free_ports
from raftkv.lab.cluster.layout import HOST
from raftkv.lab.proxy.network import CLIENTS, UNKNOWN, LinkHold, Network
lazy from raftkv.client.blocking import DualClient


class ClientProxy:
    """A second address for each member, in ``urls``. Only clients of these addresses are cut off.

    It runs in a thread of its own, so its methods are never awaited. Get one from the cluster's ``proxy``.
    """

    def __init__(self, members: Sequence[MemberPlace]) -> None:
        self._names = [member.name for member in members]
        self._network = Network(Random(0), lambda _port: UNKNOWN)  # noqa: S311 - no secret
        self._hold: LinkHold | None = None
        self._loop = asyncio.SelectorEventLoop()  # the default loop of Windows cannot watch a socket
        self._thread = threading.Thread(target=self._loop.run_forever, name="raftkv-proxy", daemon=True)
        self._thread.start()
        ports = free_ports(len(members))
        self.urls = [f"http://{HOST}:{port}" for port in ports]

        def listen() -> None:
            for member, port in zip(members, ports, strict=True):
                self._network.add_clients_proxy(member.name, port, HOST, member.client_port)

        try:
            self._call(listen)
        except BaseException:
            self.close()
            raise

    def client(self, *, timeout: float | None = 10.0) -> DualClient:
        """Return a client of ``urls``, for ``with`` or ``async with``."""
        return DualClient(self.urls, timeout=timeout)

    def cut(self) -> None:
        """Let no byte pass in either direction, as in a partition: old and new connections hang."""

        def hold() -> None:
            links = [link for name in self._names for link in ((CLIENTS, name), (name, CLIENTS))]
            self._hold = self._hold or self._network.hold(links)

        self._call(hold)

    def heal(self, *, reset: bool = False) -> None:
        """End the cut. As with TCP, what was sent on a connection that is still open arrives late.

        With ``reset``, all connections are closed instead, even without a cut, and what they held is lost.
        """

        def release() -> None:
            if reset:
                self._network.reset_all()
            if self._hold is not None:
                self._network.release(self._hold, reset=False)
            self._hold = None

        self._call(release)

    def follow_members(self, stopped: Collection[str]) -> None:
        """Refuse the connections to the ``stopped`` members, as their own ports do, and accept the others."""

        def follow() -> None:
            for name in stopped:
                self._network.node_stopped(name)
            self._network.check_nodes()

        self._call(follow)

    def close(self) -> None:
        """Reset all connections and release the ports. The cluster does this when it closes."""
        asyncio.run_coroutine_threadsafe(self._network.close(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _call(self, action: Callable[[], None]) -> None:
        """Run a function in the proxy's thread, and wait for it."""

        async def run() -> None:
            action()

        asyncio.run_coroutine_threadsafe(run(), self._loop).result()
