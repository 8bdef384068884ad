"""Shapes of network partitions, shared by the simulator and the chaos nemesis.

Each function returns the directed links to cut. Callers make the random choices, such as the order of the
nodes. The names are Jepsen's where it has one.
"""

from collections.abc import Collection, Sequence
from itertools import pairwise

type Links[N] = tuple[tuple[N, N], ...]
"""Directed links, each as (source, target). A node is a member id in the simulator, a name in a chaos run."""


def between[N](side: Sequence[N], other: Sequence[N]) -> Links[N]:
    """Separate two groups in both directions."""
    return tuple(link for a in side for b in other for link in ((a, b), (b, a)))


def isolate[N](node: N, nodes: Sequence[N]) -> Links[N]:
    """Separate one node from all others in both directions."""
    return between([node], [other for other in nodes if other != node])


def deaf[N](node: N, nodes: Sequence[N]) -> Links[N]:
    """Cut all links to one node. It can still send."""
    return tuple((other, node) for other in nodes if other != node)


def mute[N](node: N, nodes: Sequence[N]) -> Links[N]:
    """Cut all links from one node. It can still receive."""
    return tuple((node, other) for other in nodes if other != node)


def bridge_sides[N](bridge: N, order: Sequence[N]) -> tuple[list[N], list[N]]:
    """Split the other nodes into the two sides of a bridge partition; cut them apart with ``between``."""
    others = [node for node in order if node != bridge]
    return others[: len(order) // 2], others[len(order) // 2 :]


def chain[N](order: Sequence[N]) -> Links[N]:
    """Connect each node only to its neighbours in a line."""
    return _all_except(order, {*pairwise(order), *pairwise(order[::-1])})


def ring[N](order: Sequence[N]) -> Links[N]:
    """Connect each node only to its two neighbours in a ring. With three nodes this cuts nothing."""
    cycle = [*order, order[0]]
    return _all_except(order, {*pairwise(cycle), *pairwise(cycle[::-1])})


def one_way_ring[N](order: Sequence[N]) -> Links[N]:
    """Let each node send only to its successor in a ring."""
    return _all_except(order, set(pairwise([*order, order[0]])))


def _all_except[N](nodes: Sequence[N], kept: Collection[tuple[N, N]]) -> Links[N]:
    return tuple((a, b) for a in nodes for b in nodes if a != b and (a, b) not in kept)
