"""The proxied network of a run: all links between nodes, and between the clients and each node."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import fields
from random import Random

from raftkv.lab.proxy.connection import Connection
from raftkv.lab.proxy.link import Counters, Impairment, Link, LinkId
from raftkv.lab.proxy.proxy import Proxy

CLIENTS = "clients"
"""The endpoint name that all clients share."""

UNKNOWN = ""
"""The endpoint name for a peer connection whose opener is unknown."""

Owner = Callable[[int], str]


class LinkHold:
    """A group of links that one fault affects, with their counters from before the fault."""

    def __init__(self, links: Sequence[Link]) -> None:
        self.links = links
        self.before = total(links)


class Network:
    """All proxies and links of a run. It implements ``Topology``; endpoints are node names or ``CLIENTS``.

    ``owner`` returns the node whose process has a given local port, or "". It identifies the connections that
    do not announce their opener.
    """

    def __init__(self, random: Random, owner: Owner) -> None:
        self._random = random
        self._owner = owner  # returns the node whose process has a local port, or ""
        self._links: dict[LinkId, Link] = {}
        self._proxies: dict[str, list[Proxy]] = {}  # by node
        self._names: dict[int, str] = {}  # node names by member id
        self._draw_jitter: Callable[[], float] = lambda: 0.0

    def add_clients_proxy(self, node: str, at: int, host: str, port: int) -> None:
        """Start a proxy on port ``at`` for a node's client traffic."""
        self._add(Proxy(self, node, host, port, CLIENTS), node, at)

    def add_peers_proxy(self, node: str, at: int, host: str, port: int, *, announced: bool = True) -> None:
        """Start a proxy on port ``at`` for a node's peer traffic. ``Proxy`` explains ``announced``."""
        self._add(Proxy(self, node, host, port, UNKNOWN, announced=announced), node, at)

    def _add(self, proxy: Proxy, node: str, at: int) -> None:
        proxy.open(at)
        self._proxies.setdefault(node, []).append(proxy)

    @property
    def listens(self) -> bool:
        """Whether all proxies accept connections."""
        return all(proxy.listens for proxy in self._all_proxies())

    def node_stopped(self, node: str) -> None:
        """Make the proxies of a stopped node refuse connections until the node listens again."""
        for proxy in self._proxies.get(node, ()):
            proxy.node_stopped()

    def check_nodes(self) -> None:
        """Make each proxy accept connections now if its node listens on that port."""
        for proxy in self._all_proxies():
            proxy.check_node()

    async def remove(self, node: str) -> None:
        """Close a node's proxies."""
        for proxy in self._proxies.pop(node, ()):
            await proxy.close()

    async def close(self) -> None:
        """Close all proxies."""
        for node in list(self._proxies):
            await self.remove(node)

    def name(self, member: int, node: str) -> None:
        """Record a node's member id, and reset its connections that could not be identified before."""
        if self._names.get(member) != node:
            self._names[member] = node
            self._reset(lambda connection: connection.source == UNKNOWN and connection.member == member)

    # ---------------------------------------------------------------- Topology

    def identify(self, member: int, port: int) -> str:
        """Return the node that opened a connection: by its announced member id, or else by its port.

        ``member`` is 0 if it announced none. The result is "" (``UNKNOWN``) if neither identifies it.
        """
        known = self._names.get(member, UNKNOWN)
        if known:
            return known
        owner = self._owner(port)
        if owner and member:
            self._names[member] = owner
        return owner

    def link(self, source: str, target: str) -> Link:
        link_id = (source, target)
        if link_id not in self._links:
            self._links[link_id] = Link(source, target, self._random)
            if CLIENTS not in link_id:
                self._links[link_id].set_jitter(self._draw_jitter())
        return self._links[link_id]

    def holds(self, source: str, target: str) -> bool:
        ends = (source,) if source else [node for node in self._proxies if node != target]
        link_ids = [link_id for end in ends for link_id in ((end, target), (target, end))]
        return any(link_id in self._links and self._links[link_id].is_held for link_id in link_ids)

    # ---------------------------------------------------------------- faults

    def hold(self, link_ids: Iterable[LinkId]) -> LinkHold:
        """Block these directions until ``release``. New connections hang."""
        # A node that has just started can connect before its process is known. It has to connect again.
        self._reset(lambda one: one.source == UNKNOWN and bool(self._owner(one.port)))
        hold = LinkHold(self._with_unidentified(link_ids))
        for link in hold.links:
            link.hold(hold)
        self._regulate()
        return hold

    def release(self, hold: LinkHold, *, reset: bool) -> None:
        """End a hold and deliver the held bytes, or with ``reset``, reset their connections instead."""
        if reset:
            links = {(link.source, link.target): link for link in hold.links}
            self._reset_stuck(links)
        for link in hold.links:
            link.release(hold)
        self._regulate()

    def reset_all(self) -> None:
        """Reset every connection, and discard the bytes that it holds."""
        for proxy in self._all_proxies():
            proxy.reset_all()

    def sent_by(self, node: str) -> int:
        """Return the number of chunks that a node has sent through the proxies."""
        return sum(link.counters.sent for (source, _), link in self._links.items() if source == node)

    def was_used(self, *, by_clients: bool) -> bool:
        """Return whether the clients' proxies, or else the nodes', have had any traffic."""
        links = (link for link_id, link in self._links.items() if (CLIENTS in link_id) == by_clients)
        return total(links) != Counters()

    def degrade(self, link_ids: Iterable[LinkId], impairment: Impairment) -> LinkHold:
        """Impair these directions until ``restore``."""
        links = self._with_unidentified(link_ids)
        for link in links:
            link.add(impairment)
        return LinkHold(links)

    def restore(self, hold: LinkHold, impairment: Impairment) -> None:
        """Remove an impairment."""
        for link in hold.links:
            link.remove(impairment)

    def set_jitter(self, draw_mean: Callable[[], float]) -> Counters:
        """Draw the mean jitter of each link between nodes, also of later ones. Return their counters."""
        self._draw_jitter = draw_mean
        links = [link for link_id, link in self._links.items() if CLIENTS not in link_id]
        for link in links:
            link.set_jitter(draw_mean())
        return total(links)

    def _with_unidentified(self, link_ids: Iterable[LinkId]) -> list[Link]:
        """Return the links for these (source, target) pairs, and the ``UNKNOWN`` links that they imply.

        ``UNKNOWN`` stands for a peer that could not be identified. If the pairs include the links from all of
        a node's peers, they apply to that peer too, whichever it is. The same goes for the other direction.
        """
        chosen = list(link_ids)
        for node in self._proxies:
            others = [other for other in self._proxies if other != node]
            if others and all((other, node) in chosen for other in others):
                chosen.append((UNKNOWN, node))
            if others and all((node, other) in chosen for other in others):
                chosen.append((node, UNKNOWN))
        return [self.link(source, target) for source, target in dict.fromkeys(chosen)]

    def _reset_stuck(self, links: dict[LinkId, Link]) -> None:
        """Reset the connections that hang on one of these links, and count that on the link."""
        for node, proxies in self._proxies.items():
            for proxy in proxies:
                for connection in [one for one in proxy.connections if one.is_stuck]:
                    for link_id in ((connection.source, node), (node, connection.source)):
                        if link_id in links:
                            links[link_id].counters.resets += 1
                            connection.abort()
                            break

    def _all_proxies(self) -> list[Proxy]:
        return [proxy for proxies in self._proxies.values() for proxy in proxies]

    def _regulate(self) -> None:
        for proxy in self._all_proxies():
            proxy.regulate()

    def _reset(self, chosen: Callable[[Connection], bool]) -> None:
        for proxy in self._all_proxies():
            proxy.reset(chosen)


def total(links: Iterable[Link]) -> Counters:
    """Sum the counters of some links."""
    listed = list(links)
    return Counters(
        **{one.name: sum(getattr(link.counters, one.name) for link in listed) for one in fields(Counters)}
    )


def since(hold: LinkHold) -> Counters:
    """Return how much the counters of a hold's links have grown since it began."""
    now = total(hold.links)
    return Counters(
        **{one.name: getattr(now, one.name) - getattr(hold.before, one.name) for one in fields(now)}
    )
