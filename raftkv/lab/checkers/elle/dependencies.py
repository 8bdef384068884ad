"""Dependency graph of a transaction history (Adya 1999; Kingsbury and Alvaro 2020).

The nodes are transaction numbers, followed by helper nodes. An edge means that its source must precede its
target, for one of these reasons:

- ``WW``: the target's append follows the source's in a list
- ``WR``: the target read a list that ends with the source's append
- ``RW``: the source read a list that lacks the target's append
- ``PROCESS``: one client ran the target directly after the source
- ``REALTIME``: the source returned before the target was called
- ``ON``: the continuation of an edge through a helper node

A helper node stands for a set of targets, such as "all transactions called after this moment" or "all appends
to a key that no read observed". Without helper nodes the number of edges would be quadratic.
"""

from collections.abc import Hashable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from raftkv.lab.checkers.elle.transactions import Transactions
from raftkv.lab.checkers.elle.versions import VersionOrder
from raftkv.lab.checkers.history import Outcome

WW: Final = 1
WR: Final = 2
RW: Final = 4
PROCESS: Final = 8
REALTIME: Final = 16
ON: Final = 32


class Edge(NamedTuple):
    """A reason why one transaction precedes another. Kinds are bit flags.

    ``elements`` are the element appended by the source (WW, WR) and the one appended by the target (WW, RW).
    An edge into a helper node gets the second element from the edge that leaves that node.
    """

    target: int
    kind: int
    key: Hashable = None
    elements: tuple[Hashable, Hashable] = (None, None)


Graph = list[list[Edge]]
"""The outgoing edges of each node."""


def build_graph(found: Transactions, orders: Sequence[VersionOrder]) -> Graph:
    """Return the graph of the transactions that are known to have taken effect.

    An indeterminate transaction is included only if a read observed one of its appends. Elements that no read
    observed follow all observed elements, in any order.
    """
    graph: Graph = [[] for _ in found.operations]
    took_part = _participants(found, orders)
    for order in orders:
        if order.sound:
            _add_data(graph, found, order, took_part)
    _add_process(graph, found, took_part)
    _add_realtime(graph, found, took_part)
    return graph


def _participants(found: Transactions, orders: Sequence[VersionOrder]) -> list[bool]:
    took_part = [operation.outcome is Outcome.OK for operation in found.operations]
    for order in orders:
        for element, writer in found.writers.get(order.key, {}).items():
            if element in order.seen and found.operations[writer].outcome is Outcome.UNKNOWN:
                took_part[writer] = True
    return took_part


def _add_data(graph: Graph, found: Transactions, order: VersionOrder, took_part: Sequence[bool]) -> None:
    """Add the WW, WR and RW edges that follow from the reads of one key."""
    key, elements, writers = order.key, order.elements, found.writers.get(order.key, {})
    chain: list[int | None] = []
    for element in elements:
        writer = writers.get(element)
        chain.append(writer if writer is not None and took_part[writer] else None)
    tail = _Tail(graph, order, _unseen(found, order, took_part))
    for place, (writer, after) in enumerate(pairwise(chain)):
        if writer is not None and after is not None and writer != after:
            graph[writer].append(Edge(after, WW, key, (elements[place], elements[place + 1])))
    if chain and chain[-1] is not None and all(read.own for read in order.reads if read.elements == elements):
        # Only its writer saw the last element. Otherwise a read of it yields the same order and names a
        # reader.
        tail.lead(chain[-1], WW, elements[-1])
    for read in order.reads:
        reader, count = read.reader, len(read.elements)
        if read.own:
            continue  # the WW edges already imply this read's dependencies
        writer = chain[count - 1] if count else None
        if writer is not None and writer != reader:
            graph[writer].append(Edge(reader, WR, key, (elements[count - 1], None)))
        if count == len(elements):
            tail.lead(reader, RW, None)
        else:
            after = chain[count]
            if after is not None and after != reader:
                graph[reader].append(Edge(after, RW, key, (None, elements[count])))


def _unseen(found: Transactions, order: VersionOrder, took_part: Sequence[bool]) -> dict[int, Hashable]:
    """Return the transactions with unobserved appends to a key, each with its first such element."""
    unseen: dict[int, Hashable] = {}
    for element, writer in found.writers.get(order.key, {}).items():
        if element not in order.seen and took_part[writer]:
            unseen.setdefault(writer, element)
    return unseen


class _Tail:
    """The unobserved appends to a key, as two chains of helper nodes.

    Node i of one chain leads to the appends from i on, and node i of the other to those up to i. That lets
    one of these transactions lead to all the others but not to itself.
    """

    def __init__(self, graph: Graph, order: VersionOrder, unseen: dict[int, Hashable]) -> None:
        self._graph, self._key = graph, order.key
        self._places = {writer: place for place, writer in enumerate(unseen)}
        self._onward, self._back = len(graph), len(graph) + len(unseen)
        last = len(unseen) - 1
        appends = [Edge(writer, ON, order.key, (None, element)) for writer, element in unseen.items()]
        for place, edge in enumerate(appends):
            graph.append([edge, Edge(self._onward + place + 1, ON)] if place < last else [edge])
        for place, edge in enumerate(appends):
            graph.append([edge, Edge(self._back + place - 1, ON)] if place else [edge])

    def lead(self, source: int, kind: int, element: Hashable) -> None:
        """Add edges from a transaction to all unobserved appends except its own."""
        place = self._places.get(source, -1)
        if place + 1 < len(self._places):
            self._graph[source].append(Edge(self._onward + place + 1, kind, self._key, (element, None)))
        if place > 0:
            self._graph[source].append(Edge(self._back + place - 1, kind, self._key, (element, None)))


def _add_process(graph: Graph, found: Transactions, took_part: Sequence[bool]) -> None:
    last: dict[int, int] = {}
    for number, operation in enumerate(found.operations):
        if took_part[number]:
            before = last.get(operation.process)
            if before is not None and found.operations[before].outcome is Outcome.OK:
                graph[before].append(Edge(number, PROCESS))
            last[operation.process] = number


def _add_realtime(graph: Graph, found: Transactions, took_part: Sequence[bool]) -> None:
    """Add a helper node for each moment between a return and a later call, in a chain."""
    moments: list[tuple[float, bool, int]] = []
    for number, operation in enumerate(found.operations):
        if took_part[number]:
            moments.append((operation.call, False, number))
            if operation.outcome is Outcome.OK and operation.returned is not None:
                moments.append((operation.returned, True, number))
    moments.sort()
    node, called = -1, True
    for _, returned, number in moments:
        if not returned:
            called = True
            if node >= 0:
                graph[node].append(Edge(number, ON))
            continue
        if called:
            if node >= 0:
                graph[node].append(Edge(len(graph), ON))
            node, called = len(graph), False
            graph.append([])
        graph[number].append(Edge(node, REALTIME))
