"""Clusters of member processes for tests, with an asynchronous and a blocking interface."""

import asyncio
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Self

from raftkv.client import LeaseNotFound, SyncClient, Unreachable
from raftkv.lab import cluster as local
from raftkv.lab.cluster import free_ports, launcher
from raftkv.lab.cluster.errors import NotHealthy, UnknownMember, WrongArguments
from raftkv.lab.cluster.fault_client import ClusterFaults
from raftkv.lab.cluster.fault_text import cuts_between, parse_groups, parse_links
from raftkv.lab.cluster.processes import wait_until
from raftkv.lab.cluster.status import ClusterView
from raftkv.lab.cluster.watchdog import CLUSTER, Watchdog
from raftkv.testing.proxy import ClientProxy
lazy from raftkv.client.blocking import DualClient

Name = str | int
Names = Name | Collection[Name]
Groups = Names | Collection[Collection[Name]]

LEADER = "leader"

LEADER_SECONDS = 30.0
"""Seconds to wait for a leader. An election takes one or two election timeouts."""


class BlockingCluster:
    """Member processes n1, n2, ... on this machine, on free ports and with temporary data.

    ::

        with BlockingCluster(3) as cluster, cluster.client() as client:
            client.put("k", "v")
            cluster.kill(cluster.leader())
            assert client.get("k").value == b"v"

    ``heartbeat`` and ``election`` are in milliseconds, and shorter than a server's defaults to keep tests
    fast. ``flags`` are extra flags for ``raftkv serve``, and ``core`` is its ``--core``. Members are named as
    ``n1``, ``1`` or ``leader``, and several as a list. All processes and files are removed after the block,
    even if the test process is killed.

    Methods raise ``raftkv.lab.cluster.LocalError``: UnknownMember for a wrong name, MemberDied, with the
    cause or its log, for a member that fails to start, and NotHealthy if there is no leader in time.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        heartbeat: int = 50,
        election: int = 500,
        flags: Sequence[str] = (),
        core: str = "",
    ) -> None:
        self._size = size
        self._flags = ("--heartbeat-interval", str(heartbeat), "--election-timeout", str(election), *flags)
        self._core = core
        self._cluster: local.LocalCluster | None = None
        self._watchdog: Watchdog | None = None
        self._proxies: dict[str, ClientProxy] = {}

    # ---------------------------------------------------------------- lifecycle

    def __enter__(self) -> Self:
        self.open()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def open(self) -> None:
        """Start all members and block until there is a leader. The caller must call ``close``."""
        assert self._watchdog is None, "a cluster can be opened only once"
        self._watchdog = Watchdog("raftkv-test-")
        try:
            self._cluster = local.LocalCluster.open_or_create(
                self._watchdog.directory / CLUSTER,
                self._size,
                free_ports(2 * self._size),
                self._flags,
                chaos=True,
                core=self._core,
                for_test=True,
            )
            self._cluster.up()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop all members, including paused ones, and delete their data. Blocks; safe to call twice."""
        cluster, self._cluster = self._cluster, None
        try:
            while self._proxies:
                self._proxies.popitem()[1].close()
            if cluster is not None:
                cluster.down()
        finally:
            if self._watchdog is not None:
                self._watchdog.close()

    # ---------------------------------------------------------------- members

    @property
    def names(self) -> list[str]:
        """The members' names, in order."""
        return [member.name for member in self._running().layout.members]

    @property
    def urls(self) -> list[str]:
        """The members' client URLs, in the same order as ``names``."""
        return [member.client_url for member in self._running().layout.members]

    def url(self, name: Name) -> str:
        """Return the client URL of one member."""
        return self._running().layout.member(self._name(name)).client_url

    def client(self, *names: Names, timeout: float = 10.0) -> DualClient:
        """Return a client that tries the named members in order, or all members.

        ``async with`` gives a ``Client``, and ``with`` a ``BlockingClient``.
        """
        tls = self._running().layout.members[0].tls
        urls = [self.url(name) for some in names or self.names for name in self._names(some)]
        return DualClient(urls, timeout=timeout, tls=tls)

    def proxy(self, name: str = "") -> ClientProxy:
        """Return a proxy that can cut its clients off from the cluster. Each name has its own."""
        if name not in self._proxies:
            self._proxies[name] = ClientProxy(self._running().layout.members)
            self._update_proxies()
        return self._proxies[name]

    def log(self, name: Name, lines: int = 50) -> str:
        """Return the last lines of a member's log."""
        layout = self._running().layout
        return "\n".join(launcher.tail(layout.log(layout.member(self._name(name))), lines).lines)

    def look(self) -> ClusterView:
        """Return the current status of every member."""
        return self._running().look()

    def leader(self) -> str:
        """Wait for a leader that serves requests, and return its name. Raises ``NotHealthy`` after 30 s.

        An isolated leader keeps its role for a while, but serves nothing and is not returned.
        """
        found: list[str] = []

        def is_led() -> bool:
            members = self._running().look().members
            found[:] = [member.name for member in members if member.role == "leader" and member.healthy]
            return bool(found)

        if not wait_until(is_led, LEADER_SECONDS, 0.05):
            raise NotHealthy(f"no leader after {LEADER_SECONDS:g} s")
        return found[0]

    def wait_healthy(self) -> None:
        """Wait until all members are healthy and follow one leader."""
        self._running().wait_healthy()

    def kill(self, name: Names) -> None:
        """Crash a member with SIGKILL."""
        for one in self._names(name):
            self._running().kill(one)
        self._update_proxies()

    def stop(self, name: Names) -> None:
        """Stop a member with SIGTERM. A leader transfers its leadership first."""
        for one in self._names(name):
            self._running().stop(one)
        self._update_proxies()

    def restart(self, name: Names) -> bool:
        """Restart a member with its data, stopping it first if necessary. Return whether it has a leader."""
        has_leader = False
        for one in self._names(name, may_be_leader=False):
            has_leader = self._running().restart(one)
        self._update_proxies()
        return has_leader

    def pause(self, name: Names) -> None:
        """Pause a member, as an overloaded machine or a long garbage collection would."""
        for one in self._names(name):
            self._running().pause(one)

    def resume(self, name: Names) -> None:
        """Resume a paused member."""
        for one in self._names(name, may_be_leader=False):
            self._running().resume(one)

    def transfer(self, name: Name) -> None:
        """Transfer leadership to a member."""
        self._running().transfer(self._name(name))

    # ---------------------------------------------------------------- faults

    def partition(self, groups: Groups, *, oneway: bool = False) -> None:
        """Cut the links between groups, replacing any earlier partition.

        Write them as ``"1|2,3"`` or ``[["n1"], ["n2", "n3"]]``. A single group is cut off from all other
        members. With ``oneway``, only messages from earlier groups to later ones are lost.
        """
        sides = [groups] if isinstance(groups, Name) else list(groups)
        separator = "," if all(isinstance(side, Name) for side in sides) else "|"
        text = self._with_leader_named(separator.join(_joined(side, ",") for side in sides))
        cuts = cuts_between(parse_groups(text, self.names), oneway=oneway)
        self._faults().partition(cuts)

    def slow(self, link: Names, seconds: float) -> None:
        """Delay the messages on a link, such as ``"1-2"``. 0 removes the delay."""
        links = parse_links(self._with_leader_named(_joined(link, "-")), self.names, oneway=False)
        self._faults().slow(links, seconds * 1000)

    def drop(self, link: Names, share: float) -> None:
        """Drop this fraction (0 to 1) of the messages on a link."""
        links = parse_links(self._with_leader_named(_joined(link, "-")), self.names, oneway=False)
        self._faults().drop(links, share)

    def heal(self) -> None:
        """Clear all faults, and heal all proxies."""
        for proxy in self._proxies.values():
            proxy.heal()
        self._faults().heal()

    def reset(self) -> None:
        """Undo all faults, restart stopped members, and wait until the cluster is healthy."""
        cluster = self._running()
        for name in self.names:
            cluster.resume(name)
        with suppress(Unreachable):  # all members are down, and will start without faults
            self.heal()
        cluster.up()
        self._update_proxies()
        cluster.wait_healthy()

    def clear(self) -> None:
        """Delete all keys and revoke all leases. Revisions and history are kept."""
        client = SyncClient(self.urls, tls=self._running().layout.members[0].tls)
        client.write("/v3/kv/deleterange", {"key": "AA==", "range_end": "AA=="})
        for lease in client.read("/v3/lease/leases", {}).get("leases", []):
            with suppress(LeaseNotFound):  # it has just expired
                client.write("/v3/lease/revoke", lease)

    def _name(self, name: Name) -> str:
        """Return a member's full name, after waiting for a leader if that is meant."""
        if name == LEADER:
            return self.leader()
        for known in self.names:
            if str(name) in (known, known[1:]):
                return known
        raise UnknownMember(f"there is no member {name!r}; use {', '.join(self.names)} or {LEADER}")

    def _names(self, names: Names, *, may_be_leader: bool = True) -> list[str]:
        words = [word.strip() for word in _joined(names, ",").split(",") if word]
        if LEADER in words and not may_be_leader:
            raise WrongArguments(
                "a leader that was killed or paused no longer leads; use the name that leader() gave before"
            )
        return [self._name(word) for word in words]

    def _with_leader_named(self, text: str) -> str:
        return re.sub(rf"\b{LEADER}\b", lambda _: self.leader(), text)

    def _update_proxies(self) -> None:
        for proxy in self._proxies.values():
            proxy.follow_members([member.name for member in self._running().stopped_members()])

    def _faults(self) -> ClusterFaults:
        return self._running().faults()

    def _running(self) -> local.LocalCluster:
        assert self._cluster is not None, "the cluster is not open: use it in a with block"
        return self._cluster


class LocalCluster:
    """``BlockingCluster`` for asyncio: use it in ``async with``, and await the methods that wait.

    ``blocking`` is the same cluster with plain methods.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        heartbeat: int = 50,
        election: int = 500,
        flags: Sequence[str] = (),
        core: str = "",
    ) -> None:
        self.blocking = BlockingCluster(size, heartbeat=heartbeat, election=election, flags=flags, core=core)

    async def __aenter__(self) -> Self:
        opening = asyncio.ensure_future(_in_thread(self.open))
        try:
            await asyncio.shield(opening)
        except asyncio.CancelledError:
            await asyncio.wait([opening])  # a thread cannot be cancelled, so let it finish and clean up
            if opening.exception() is None:
                await _in_thread(self.close)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await _in_thread(self.close)

    def open(self) -> None:
        """Start all members and block until there is a leader. The caller must call ``close``."""
        self.blocking.open()

    def close(self) -> None:
        """Stop all members and delete their data. Blocks; safe to call twice."""
        self.blocking.close()

    @property
    def names(self) -> list[str]:
        """The members' names, in order."""
        return self.blocking.names

    @property
    def urls(self) -> list[str]:
        """The members' client URLs, in the same order as ``names``."""
        return self.blocking.urls

    def url(self, name: Name) -> str:
        """Return the client URL of one member."""
        return self.blocking.url(name)

    def client(self, *names: Names, timeout: float = 10.0) -> DualClient:
        """Return a client that tries the named members in order, or all members."""
        return self.blocking.client(*names, timeout=timeout)

    def proxy(self, name: str = "") -> ClientProxy:
        """Return a proxy that can cut its clients off from the cluster. Each name has its own."""
        return self.blocking.proxy(name)

    def log(self, name: Name, lines: int = 50) -> str:
        """Return the last lines of a member's log."""
        return self.blocking.log(name, lines)

    async def look(self) -> ClusterView:
        """Return the current status of every member."""
        return await _in_thread(self.blocking.look)

    async def leader(self) -> str:
        """Wait for a leader that serves requests, and return its name. Raises ``NotHealthy`` after 30 s."""
        return await _in_thread(self.blocking.leader)

    async def wait_healthy(self) -> None:
        """Wait until all members are healthy and follow one leader."""
        await _in_thread(self.blocking.wait_healthy)

    async def kill(self, name: Names) -> None:
        """Crash a member with SIGKILL."""
        await _in_thread(lambda: self.blocking.kill(name))

    async def stop(self, name: Names) -> None:
        """Stop a member with SIGTERM. A leader transfers its leadership first."""
        await _in_thread(lambda: self.blocking.stop(name))

    async def restart(self, name: Names) -> bool:
        """Restart a member with its data, stopping it first if necessary. Return whether it has a leader."""
        return await _in_thread(lambda: self.blocking.restart(name))

    async def pause(self, name: Names) -> None:
        """Pause a member, as an overloaded machine or a long garbage collection would."""
        await _in_thread(lambda: self.blocking.pause(name))

    async def resume(self, name: Names) -> None:
        """Resume a paused member."""
        await _in_thread(lambda: self.blocking.resume(name))

    async def transfer(self, name: Name) -> None:
        """Transfer leadership to a member."""
        await _in_thread(lambda: self.blocking.transfer(name))

    async def partition(self, groups: Groups, *, oneway: bool = False) -> None:
        """Cut the links between groups, such as ``"1|2,3"``, replacing any earlier partition."""
        await _in_thread(lambda: self.blocking.partition(groups, oneway=oneway))

    async def slow(self, link: Names, seconds: float) -> None:
        """Delay the messages on a link, such as ``"1-2"``. 0 removes the delay."""
        await _in_thread(lambda: self.blocking.slow(link, seconds))

    async def drop(self, link: Names, share: float) -> None:
        """Drop this fraction (0 to 1) of the messages on a link."""
        await _in_thread(lambda: self.blocking.drop(link, share))

    async def heal(self) -> None:
        """Clear all faults, and heal all proxies."""
        await _in_thread(self.blocking.heal)

    async def reset(self) -> None:
        """Undo all faults, restart stopped members, and wait until the cluster is healthy."""
        await _in_thread(self.blocking.reset)

    async def clear(self) -> None:
        """Delete all keys and revoke all leases. Revisions and history are kept."""
        await _in_thread(self.blocking.clear)


def _joined(names: Names, separator: str) -> str:
    return str(names) if isinstance(names, Name) else separator.join(map(str, names))


async def _in_thread[T](call: Callable[[], T]) -> T:
    """Run a blocking call in a thread, so that the caller's event loop keeps running."""
    return await asyncio.to_thread(call)  # noqa: TID251 - this is a test's event loop, not a member's
