"""Search for cycles in a transaction dependency graph, the weakest anomaly first.

Each strongly connected component is searched for these kinds of cycle, in this order. The first one found
names the anomaly:

- ``G0``: only write-write dependencies
- ``G1c``: write-write and write-read dependencies
- ``G-single``: exactly one read-write dependency (read skew, lost update)
- ``G-nonadjacent``: several read-write dependencies, never two in a row (violates snapshot isolation)
- ``G2-item``: any other cycle (write skew)

The search first uses data dependencies only, then adds each client's order (suffix ``-process``), then
real-time order (suffix ``-realtime``).
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from raftkv.lab.checkers.elle.dependencies import ON, ORDER_EDGES, PROCESS, RW, WR, WW, Edge, Graph
from raftkv.lab.checkers.elle.levels import SUFFIXES

_SEVERITY = {"G0": 0, "G1c": 1, "G-single": 2, "G-nonadjacent": 2, "G2-item": 3}
"""A cycle with a lower number violates more isolation levels."""

_NO_ANOMALY = len(_SEVERITY)
"""A number above those of all cycles."""

MAX_SEARCH_EDGES = 300_000
MAX_SEARCH_EDGES_PER_NODE = 200
"""Limits on the edges visited in a component in search of a shorter cycle, or of a G-single.

Beyond them a longer cycle is shown, or a G-nonadjacent, which violates the same levels.
"""

Subgraph = Mapping[int, Sequence[Edge]]
"""A subgraph: some nodes and the edges between them."""

Path = list[tuple[int, Edge]]
"""Consecutive edges, each with its source node."""


class Cycle(NamedTuple):
    """A named anomaly and its cycle of transactions. ``edges[i]`` leads from ``numbers[i]`` to the next."""

    name: str
    severity: int
    numbers: list[int]
    edges: list[Edge]
    first: int = 0
    """The lowest node on any cycle of the graph."""


def find_cycles(graph: Graph) -> list[Cycle]:
    """Return the shortest cycle of the weakest anomaly in each strongly connected component.

    There are three passes: with data dependencies only, then also with process order (names end in
    ``-process``), then also with real-time order (``-realtime``). A later pass reports a component again if
    it violates a further isolation level, or if a ``-realtime`` cycle is shorter than the ``-process`` one.
    """
    components = _nontrivial(strongly_connected([[edge.target for edge in edges] for edges in graph]))
    cyclic = {node for component in components for node in component}
    cycles: dict[int, list[Cycle]] = {}  # by their first transaction
    for suffix, order in zip(SUFFIXES, ORDER_EDGES, strict=True):
        # ``order`` and ``edge.order`` are bit flags. Drop the edges that rest on an order of a later pass.
        ignored_orders = ~order
        edges = {
            node: [edge for edge in graph[node] if edge.target in cyclic and not edge.order & ignored_orders]
            for node in sorted(cyclic)
        }
        for subgraph in _cyclic_parts(edges, WW | WR | RW | order):
            reported = [cycle for node in subgraph for cycle in cycles.get(node, ())]
            if (cycle := _further_cycle(subgraph, order, suffix, reported)) is not None:
                cycles.setdefault(cycle.numbers[0], []).append(cycle)
    first = min(cyclic, default=0)
    return [cycle._replace(first=first) for node in sorted(cycles) for cycle in cycles[node]]


def _further_cycle(component: Subgraph, order: int, suffix: str, reported: list[Cycle]) -> Cycle | None:
    """Return another cycle to report for a component, or None if it would add nothing to ``reported``.

    The candidate is the cycle that violates the weakest isolation level. It is returned if that level is
    weaker than those of all reported cycles, or if it is shorter than all of them.

    ``order`` has the bit flags of the process and real-time edges that the cycle may use. ``suffix``, such as
    "-process", is appended to the anomaly's name.
    """
    severity = min((cycle.severity for cycle in reported), default=_NO_ANOMALY)
    has_data_cycle = any(cycle.name in _SEVERITY for cycle in reported)  # its name has no suffix
    # A cycle of data dependencies alone is not reported again merely because an order shortens it.
    weakest = next(_weakest(component, order, below=severity if has_data_cycle else _NO_ANOMALY), None)
    if weakest is None:
        return None
    name, path = weakest
    numbers, edges = without_helpers(path)
    is_shorter = all(len(numbers) < len(cycle.numbers) for cycle in reported)
    if _SEVERITY[name] < severity or is_shorter:
        return Cycle(name + suffix, _SEVERITY[name], numbers, edges)
    return None


def strongly_connected(successors: Sequence[Sequence[int]]) -> list[list[int]]:
    """Return the strongly connected components in reverse topological order (Tarjan 1972).

    ``work`` replaces the recursion: it has the nodes on the current path, each with its unvisited successors.
    """
    count = len(successors)
    index = [-1] * count  # the order of the visits; -1 is not visited
    low = [0] * count  # the lowest index on the stack that a node reaches
    on_stack = [False] * count
    stack, components, visited = [], [], 0
    for root in range(count):
        if index[root] >= 0:
            continue
        work = [(root, iter(successors[root]))]
        index[root] = low[root] = visited
        visited += 1
        stack.append(root)
        on_stack[root] = True
        while work:
            node, rest = work[-1]
            for after in rest:
                if index[after] < 0:
                    index[after] = low[after] = visited
                    visited += 1
                    stack.append(after)
                    on_stack[after] = True
                    work.append((after, iter(successors[after])))
                    break
                if on_stack[after] and index[after] < low[node]:
                    low[node] = index[after]
            else:  # all successors are done: return to the parent
                work.pop()
                if work:
                    parent, _rest = work[-1]
                    low[parent] = min(low[parent], low[node])
                if low[node] == index[node]:
                    components.append(_pop_component(stack, on_stack, node))
    return components


def _pop_component(stack: list[int], on_stack: list[bool], node: int) -> list[int]:
    """Pop the component whose root is ``node`` off the stack."""
    place = len(stack) - 1
    while stack[place] != node:
        place -= 1
    component = stack[place:]
    del stack[place:]
    for one in component:
        on_stack[one] = False
    return component


def _nontrivial(components: Iterable[list[int]]) -> list[list[int]]:
    """Return the components with more than one node. No node has an edge to itself."""
    return [component for component in components if len(component) > 1]


def _components(subgraph: Subgraph) -> list[list[int]]:
    """Return the strongly connected components of a subgraph, in reverse topological order."""
    nodes = list(subgraph)
    places = {node: place for place, node in enumerate(nodes)}
    found = strongly_connected([[places[edge.target] for edge in subgraph[node]] for node in nodes])
    return [[nodes[place] for place in component] for component in found]


def _cyclic_parts(subgraph: Subgraph, kinds: int) -> list[Subgraph]:
    """Return the cyclic components formed by edges of these kinds, ordered by their lowest node.

    ``kinds`` are bit flags. Edges of kind ``ON`` always count: each only continues an edge through a helper
    node, which stands for a set of transactions.
    """
    allowed = {node: [edge for edge in edges if edge.kind & (kinds | ON)] for node, edges in subgraph.items()}
    parts: list[Subgraph] = []
    for component in sorted(sorted(nodes) for nodes in _nontrivial(_components(allowed))):
        inside = set(component)
        parts.append({node: [edge for edge in allowed[node] if edge.target in inside] for node in component})
    return parts


def _weakest(subgraph: Subgraph, order: int, below: int) -> Iterator[tuple[str, Path]]:
    """Yield a component's anomalies with a severity under ``below``, each with a cycle, the weakest first.

    The weakest has the lowest ``_SEVERITY``, and violates the most levels. ``order`` has the bit flags of the
    process and real-time edges that a cycle may use. Take only the first anomaly: the search for each assumes
    that there is no weaker one.
    """
    all_kinds = WW | WR | RW | order
    # Cycles without an RW edge. ``first`` is the kind of edge that the cycle must contain.
    for name, kinds, first in (("G0", WW, WW), ("G1c", WW | WR, WR)):
        if _SEVERITY[name] < below:
            for inner in _cyclic_parts(subgraph, kinds | order):
                yield name, _shortest(inner, first=first, kinds=kinds | order)
    if _SEVERITY["G-single"] < below:
        if path := _shortest(subgraph, first=RW, kinds=WW | WR | order, ranks=_ranks(subgraph)):
            yield "G-single", path
        # Otherwise, cycles in which no two RW edges are adjacent. The G-single search above is bounded, so
        # such a cycle may still have only one.
        for inner in _cyclic_parts(_without_adjacent_rw(subgraph), all_kinds):
            doubled = _shortest(inner, first=RW, kinds=all_kinds)  # node n is 2n or 2n+1 there
            path = [(source // 2, edge._replace(target=edge.target // 2)) for source, edge in doubled]
            rw_edges = [edge for _source, edge in path if edge.kind == RW]
            name = "G-nonadjacent" if len(rw_edges) > 1 else "G-single"
            yield name, path
    if _SEVERITY["G2-item"] < below:
        yield "G2-item", _shortest(subgraph, first=RW, kinds=all_kinds)


def _ranks(subgraph: Subgraph) -> dict[int, int]:
    """Return a topological rank for each node under the edges other than RW, which are acyclic here."""
    rest = {node: [edge for edge in edges if edge.kind != RW] for node, edges in subgraph.items()}
    return {node: -place for place, [node] in enumerate(_components(rest))}


def _without_adjacent_rw(subgraph: Subgraph) -> Subgraph:
    """Return a graph whose paths never have two consecutive RW edges.

    Each node n gets two copies: 2n+1 is reached by an RW edge and has no RW edge out, and 2n is reached by
    any other. An ``ON`` edge only continues the previous edge through a helper node, so it leads from an odd
    copy to an odd one, and from an even copy to an even one.
    """

    def redirected(edge: Edge, *, is_after_rw: bool) -> Edge:
        return edge._replace(target=2 * edge.target + 1 if is_after_rw else 2 * edge.target)

    doubled: dict[int, list[Edge]] = {}
    for node, edges in subgraph.items():
        doubled[2 * node] = [redirected(edge, is_after_rw=edge.kind == RW) for edge in edges]
        doubled[2 * node + 1] = [
            redirected(edge, is_after_rw=edge.kind == ON) for edge in edges if edge.kind != RW
        ]
    return doubled


def _shortest(subgraph: Subgraph, first: int, kinds: int, ranks: Mapping[int, int] | None = None) -> Path:
    """Return the shortest cycle of one edge of kind ``first`` and further edges of ``kinds``, or [].

    For each edge of kind ``first``, search for the shortest way back. After too many steps the best cycle so
    far is returned, but one edge is always tried. ``ranks``, if given, is a topological order under the edges
    of ``kinds``, which prunes the search.
    """
    best: Path = []
    max_length, steps = len(subgraph) + 1, 0
    max_steps = min(MAX_SEARCH_EDGES, MAX_SEARCH_EDGES_PER_NODE * len(subgraph))
    for node, edges in subgraph.items():
        for edge in edges:
            if edge.kind != first:
                continue
            if ranks is not None and ranks[edge.target] > ranks[node]:  # no path leads back
                continue
            way_back, walked = _shortest_path(subgraph, (edge.target, node), kinds, max_length, ranks)
            steps += walked
            if way_back is not None:
                best = [(node, edge), *way_back]
                # An ``ON`` edge only continues the previous one through a helper node.
                length = sum(1 for _source, step in best if step.kind != ON)
                max_length = length - 1  # from now on, look only for shorter cycles
            cannot_improve = best and max_length < 2  # a cycle has at least two edges
            if cannot_improve or steps > max_steps:
                return best
    return best


def _shortest_path(
    subgraph: Subgraph, ends: tuple[int, int], kinds: int, max_length: int, ranks: Mapping[int, int] | None
) -> tuple[Path | None, int]:
    """Return the shortest path between ``ends``, or None, and the number of edges visited.

    The caller has an edge from the goal to the start, and wants a cycle of at most ``max_length`` with it.
    This is a 0-1 breadth-first search over edges of ``kinds``. An ``ON`` edge only continues another through
    a helper node, so it has length zero and its target goes to the front of the queue. ``ranks``, if given,
    is a topological order.
    """
    start, goal = ends
    predecessors: dict[int, tuple[int, Edge]] = {}
    lengths = {start: 1}  # counting the edge from the goal to the start, which closes the cycle
    queue, steps = deque([start]), 0
    while queue:
        node = queue.popleft()
        if node == goal:
            return _path_to(predecessors, start, goal), steps
        for edge in subgraph[node]:
            steps += 1
            if not edge.kind & (kinds | ON):
                continue
            length = lengths[node] if edge.kind == ON else lengths[node] + 1
            target = edge.target
            if length > max_length or (target in lengths and length >= lengths[target]):
                continue
            if ranks is not None and ranks[target] > ranks[goal]:  # it is past the goal
                continue
            lengths[target] = length
            predecessors[target] = (node, edge)
            if edge.kind == ON:
                queue.appendleft(target)
            else:
                queue.append(target)
    return None, steps


def _path_to(predecessors: Mapping[int, tuple[int, Edge]], start: int, goal: int) -> Path:
    """Return the path from ``start`` to ``goal``, by following the predecessors backwards."""
    path: Path = []
    node = goal
    while node != start:
        node, edge = predecessors[node]
        path.append((node, edge))
    return path[::-1]


def without_helpers(path: Path) -> tuple[list[int], list[Edge]]:
    """Return the transactions of a closed path that starts at one, and the edge that leaves each.

    A helper node stands for a set of transactions: T1 -RW-> helper -ON-> T2 becomes T1 -RW-> T2. Process
    order is transitive, so consecutive process edges also become one.
    """
    numbers: list[int] = []
    edges: list[Edge] = []
    for source, edge in path:
        if edge.kind == ON:  # it continues the previous edge
            at_source, _ = edges[-1].elements
            _, at_target = edge.elements
            edges[-1] = edges[-1]._replace(target=edge.target, elements=(at_source, at_target))
        elif edges and edge.kind == edges[-1].kind == PROCESS:
            edges[-1] = edges[-1]._replace(target=edge.target)
        else:
            numbers.append(source)
            edges.append(edge)
    return numbers, edges
