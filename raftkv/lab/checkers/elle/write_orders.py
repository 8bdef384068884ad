"""Search for the orders of writes that a history leaves open.

As in Cobra (Tan et al. 2020) and PolySI (Huang et al. 2023), each pair of writers of a key is a choice
between two sets of edges, and a level holds if some choices leave the graph acyclic. Under snapshot isolation
a transaction has two nodes, its snapshot and its commit. Under serializability it has one.

The pairs are never enumerated. The search keeps one topological order (Pearce and Kelly 2006), which starts
close to real time, and makes a choice only for neighbouring versions that this order gets wrong. A cycle
undoes only the choices that caused it (dynamic backtracking, Ginsberg 1993).
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from heapq import heapify, heappop, heappush
from itertools import pairwise
from math import inf
from typing import NamedTuple

from raftkv.lab.checkers.elle.dependencies import ON, ORDER_EDGES, PROCESS, REALTIME, RW, Edge, Graph
from raftkv.lab.checkers.elle.levels import Level
from raftkv.lab.checkers.history import Operation

Versions = Mapping[Hashable, Mapping[int, Sequence[int]]]
"""Key -> each writer whose place may be open -> the transactions that read its version."""

_UNPLACED = 0

_STEPS_PER_CYCLE = 50
"""Steps charged for keeping a cycle, so that the budget also bounds the memory."""


class BudgetSpent(Exception):
    """The search has used all its steps."""


class Choice(NamedTuple):
    """The assumption that one transaction's write of a key precedes another's."""

    key: Hashable
    earlier: int
    later: int

    def opposite(self) -> Choice:
        """Return the other order of the two writes."""
        return Choice(self.key, self.later, self.earlier)


@dataclass(eq=False, slots=True, repr=False)
class Conflict:
    """A cycle of nodes that follows from some choices. Each has the choice, if any, that leads to the next.

    ``causes`` are the conflicts that forced some of those choices, and ``guesses`` the numbers of the free
    choices on which they all rest. A conflict without guesses proves that the level is violated.
    """

    cycle: list[tuple[int, Choice | None]]
    causes: list[Conflict]
    guesses: frozenset[int]


class _Made(NamedTuple):
    """A choice in force. It is either a guess, or was forced by ``cause``."""

    choice: Choice
    guesses: frozenset[int]
    cause: Conflict | None


class WriteOrderSearch:
    """One search, for snapshot isolation or a stronger level. It must not run if ``has_known_cycle``."""

    def __init__(
        self, operations: Sequence[Operation], graph: Graph, versions: Versions, level: Level, budget: int
    ) -> None:
        self.steps = 0
        self._operations, self._versions, self._budget = operations, versions, budget
        self._width = 1 if level.is_serial else 2
        """The number of nodes for each transaction. With two, n has the snapshot 2n and the commit 2n+1."""
        self._graph = graph
        self._excluded = (PROCESS | REALTIME) & ~ORDER_EDGES[level.order]
        """The orders that the level does not respect, as bit flags."""
        self._known = self._known_edges(graph, self._excluded)
        self._place = self._first_order()
        """Node -> its position in the topological order."""
        self.has_known_cycle = _UNPLACED in self._place
        self.has_order = False
        """Whether ``run`` has succeeded."""
        self._predecessors: list[list[int]] = []
        self._chosen: dict[int, list[tuple[int, _Made]]] = {}
        """Node -> its successors by the choices in force, each with that choice."""
        self._chosen_predecessors: dict[int, list[int]] = {}
        self._dependents: dict[int, dict[Choice, _Made]] = {}
        """The number of each guess in force -> the choices that rest on it, itself first."""
        self._guesses_made = 0
        self._unchecked = dict.fromkeys(versions)
        """The keys whose versions the current order may get wrong, as an ordered set."""

    def run(self) -> Conflict | None:
        """Repair the current order of the transactions until it agrees with an order of each key's writes.

        Return None on success; ``events`` then gives the order. Otherwise return the proof that none exists.
        A *choice* puts one write of a key before another, and ``_guess`` moves transactions to fit it, which
        may mark further keys as unchecked. Raises ``BudgetSpent``.
        """
        while self._unchecked:
            keys, self._unchecked = self._unchecked, {}
            # Two writers that are adjacent in the order, but for which the order lacks an implied edge.
            wrong = [choice for key in keys for choice in self._neighbours(key) if not self._holds(choice)]
            for choice in sorted(wrong, key=lambda choice: self._place[self._commit(choice.later)]):
                self._unchecked[choice.key] = None
                if self._holds(choice) or self._holds(choice.opposite()):
                    continue  # a guess in this round has repaired it
                if (proof := self._guess(choice)) is not None:
                    return proof
        self.has_order = True
        return None

    def events(self, took_part: Sequence[bool]) -> list[int]:
        """Return the current order, with each transaction's number at its snapshot and at its commit.

        If ``_width`` is 2, transaction n has the nodes 2n and 2n+1 for these. Otherwise it has one node, and
        its number is repeated. Transactions that did not take effect are left out.
        """
        nodes = sorted(range(len(took_part) * self._width), key=self._place.__getitem__)
        numbers = [node // self._width for node in nodes if took_part[node // self._width]]
        if self._width == 2:
            return numbers
        return [event for number in numbers for event in (number, number)]

    def reasons(self, conflict: Conflict) -> Iterator[tuple[int, Edge | Choice]]:
        """Yield each node of the dependency graph on a conflict's cycle, and why it precedes the next.

        The reason is an assumed order of two writes (a ``Choice``), or else an edge of that graph. The search
        has ``_width`` nodes for each node of the graph, so their numbers are divided by it.
        """
        closed = [*conflict.cycle, conflict.cycle[0]]
        for (node, choice), (next_node, _next_choice) in pairwise(closed):
            source, target = node // self._width, next_node // self._width
            if choice is not None:
                yield source, choice
            elif source != target:  # otherwise it only leads from a transaction's snapshot to its commit
                kinds = self._kinds_leaving(node)
                edges = (edge for edge in self._graph[source] if edge.target == target and edge.kind & kinds)
                allowed = (edge for edge in edges if not (edge.kind | edge.order) & self._excluded)
                yield source, min(allowed, key=lambda edge: edge.order)  # the one that assumes the least

    def _kinds_leaving(self, node: int) -> int:
        """Return the kinds of edges that can start at a node, as bit flags.

        If a transaction has two nodes, RW edges leave its snapshot (even), and the other dependencies leave
        its commit (odd). ``ON`` edges, which continue an edge through a helper node, leave either.
        """
        if self._width == 1:
            return ~0  # all kinds
        is_commit = node % 2 == 1
        return ~RW if is_commit else RW | ON

    def _commit(self, number: int) -> int:
        """Return the node at which a transaction commits."""
        return (number + 1) * self._width - 1

    def _known_edges(self, graph: Graph, excluded: int) -> list[list[int]]:
        """Return each node's successors, without the edges that rest on the ``excluded`` orders (bit flags).

        If ``_width`` is 2, node n of the graph is split into a snapshot 2n and a commit 2n+1. An RW edge then
        leads from a snapshot to a commit, and the others from a commit to a snapshot. An ``ON`` edge
        continues another through a helper node, so it joins snapshot to snapshot and commit to commit.
        """
        if self._width == 1:
            return [[one.target for one in edges if not (one.kind | one.order) & excluded] for edges in graph]
        successors: list[list[int]] = []
        for node, edges in enumerate(graph):
            of_snapshot, of_commit = [], []
            if node < len(self._operations):  # a transaction commits after it takes its snapshot
                of_snapshot.append(2 * node + 1)
            for target, kind, _key, _elements, order in edges:
                if (kind | order) & excluded:
                    continue
                target_snapshot, target_commit = 2 * target, 2 * target + 1
                if kind == ON:
                    of_snapshot.append(target_snapshot)
                    of_commit.append(target_commit)
                elif kind == RW:
                    of_snapshot.append(target_commit)
                else:
                    of_commit.append(target_snapshot)
            successors += (of_snapshot, of_commit)
        return successors

    def _node_times(self) -> list[float]:
        """Return a time for each node, from which the first guess at their order is made.

        A transaction has a commit node and, if ``_width`` is 2, a snapshot node before it. A snapshot gets
        the time of the call. A commit gets that of the return, or of the call if it never returned. The
        remaining nodes are helper nodes, and come as early as possible.
        """
        times: list[float] = []
        for operation in self._operations:
            if self._width == 2:
                times.append(operation.call)
            if operation.returned is None or operation.returned == inf:
                times.append(operation.call)
            else:
                times.append(operation.returned)
        helper_nodes = len(self._known) - len(times)
        return times + [-inf] * helper_nodes

    def _first_order(self) -> list[int]:
        """Return each node's place in a topological order that prefers early times (Kahn's algorithm).

        The nodes on a cycle, or after one, stay ``_UNPLACED``.
        """
        times = self._node_times()
        in_degree = [0] * len(times)
        for successors in self._known:
            for node in successors:
                in_degree[node] += 1
        ready = [(times[node], node) for node, count in enumerate(in_degree) if count == 0]
        heapify(ready)
        places, placed = [_UNPLACED] * len(times), 0
        while ready:
            _time, node = heappop(ready)
            placed += 1
            places[node] = placed
            for after in self._known[node]:
                in_degree[after] -= 1
                if in_degree[after] == 0:
                    heappush(ready, (times[after], after))
        return places

    def _spend(self, steps: int) -> None:
        self.steps += steps
        if self.steps > self._budget:
            raise BudgetSpent

    def _neighbours(self, key: Hashable) -> Iterator[Choice]:
        """Yield each two writers of a key that commit one after the other in the current order."""
        writers = sorted(self._versions[key], key=lambda writer: self._place[self._commit(writer)])
        return (Choice(key, earlier, later) for earlier, later in pairwise(writers))

    def _edges(self, choice: Choice) -> list[tuple[int, int]]:
        """Return the edges that follow if ``earlier`` writes a key before ``later`` does.

        The earlier writer commits before the later one takes its snapshot (WW), and each reader of the
        earlier value takes its snapshot before the later writer commits (RW). Transaction n's snapshot is
        node ``n * _width``.
        """
        key, earlier, later = choice
        later_snapshot, later_commit = later * self._width, self._commit(later)
        ww_edge = (self._commit(earlier), later_snapshot)
        readers = self._versions[key][earlier]
        rw_edges = [(reader * self._width, later_commit) for reader in readers if reader != later]
        return [ww_edge, *rw_edges]

    def _holds(self, choice: Choice) -> bool:
        """Return whether the current order already agrees with all edges of a choice."""
        edges = self._edges(choice)
        self._spend(len(edges))
        return all(self._place[source] < self._place[target] for source, target in edges)

    def _guess(self, choice: Choice) -> Conflict | None:
        """Assume an order of two writes, and resolve the cycles that this causes by backtracking.

        Guesses are numbered, and a conflict (a cycle) knows the guesses that it rests on. The latest of them
        is undone, with all choices that depend on it. Its opposite is then forced, and rests on the remaining
        guesses. ``unfinished`` is the stack of choices whose edges are not all added yet: a forced choice may
        outlive the guess with which it conflicts, and then gets its other edges later.

        Returns a conflict that rests on no guess, which proves that no order exists, or else None.
        """
        if not self._predecessors:
            self._index()
        self._guesses_made += 1
        self._dependents[self._guesses_made] = {}
        unfinished = [_Made(choice, guesses=frozenset([self._guesses_made]), cause=None)]
        while unfinished:
            conflict = self._make(unfinished[-1])
            if conflict is None:
                unfinished.pop()
                continue
            if not conflict.guesses:
                return conflict
            latest = max(conflict.guesses)
            undone = list(self._dependents[latest].values())
            for made in undone:
                self._undo(made)
            del self._dependents[latest]
            unfinished = [made for made in unfinished if latest not in made.guesses]
            # A guess is the first of its own dependents.
            wrong_guess = undone[0].choice
            unfinished.append(
                _Made(wrong_guess.opposite(), guesses=conflict.guesses - {latest}, cause=conflict)
            )
        return None

    def _index(self) -> None:
        """Index each node's predecessors and each transaction's keys. Only guesses need these."""
        self._predecessors = [[] for _ in self._known]
        for node, successors in enumerate(self._known):
            for after in successors:
                self._predecessors[after].append(node)
        self._keys_of: dict[int, dict[Hashable, None]] = {}
        """Transaction -> the keys in ``_versions`` that it writes or reads, as an ordered set."""
        for key, versions in self._versions.items():
            for writer, readers in versions.items():
                for number in (writer, *readers):
                    self._keys_of.setdefault(number, {})[key] = None

    def _make(self, made: _Made) -> Conflict | None:
        """Put an assumed order of two writes into force, by adding the edges that it implies.

        Stop at the first edge that would close a cycle, and return that conflict. The choice is registered
        under each guess that it rests on, so that it is undone with that guess.
        """
        self._spend(len(made.guesses))
        for guess in made.guesses:
            self._dependents[guess][made.choice] = made
        for source, target in self._edges(made.choice):
            if (target, made) in self._chosen.get(source, ()):
                continue
            if (conflict := self._reorder(source, target, made)) is not None:
                return conflict
            self._chosen.setdefault(source, []).append((target, made))
            self._chosen_predecessors.setdefault(target, []).append(source)
        return None

    def _undo(self, made: _Made) -> None:
        """Take back an assumed order of two writes: remove its edges, and have its key checked again."""
        self._unchecked[made.choice.key] = None
        for guess in made.guesses:
            del self._dependents[guess][made.choice]
        for source, target in self._edges(made.choice):
            # ``_make`` stops at a conflict, so some edges may never have been added.
            if (target, made) in self._chosen.get(source, ()):
                self._chosen[source].remove((target, made))
                self._chosen_predecessors[target].remove(source)

    def _reorder(self, source: int, target: int, made: _Made) -> Conflict | None:
        """Restore the topological order for a new edge from ``source`` to ``target``, which ``made`` implies.

        Return None, or the cycle that the edge would close. As in Pearce and Kelly's algorithm, only nodes
        between the two move: the ancestors of ``source`` and the descendants of ``target`` share out their
        places, the ancestors first.
        """
        place = self._place
        low, high = place[target], place[source]
        if high < low:
            return None
        # Node -> the node from which it was reached, and the choice that gave that edge, if any.
        reached: dict[int, tuple[int, _Made | None]] = {target: (source, made)}
        descendants = [target]
        for node in descendants:  # breadth first, for a short cycle
            edges = [*((after, None) for after in self._known[node]), *self._chosen.get(node, ())]
            self._spend(1 + len(edges))
            for after, reason in edges:
                if place[after] <= high and after not in reached:
                    reached[after] = node, reason
                    descendants.append(after)
            if source in reached:
                return self._conflict(reached, source)
        ancestors, seen = [source], {source}
        for node in ancestors:
            sources = [*self._predecessors[node], *self._chosen_predecessors.get(node, ())]
            self._spend(1 + len(sources))
            for before in sources:
                if place[before] > low and before not in seen:
                    seen.add(before)
                    ancestors.append(before)
        moved = sorted(ancestors, key=place.__getitem__) + sorted(descendants, key=place.__getitem__)
        for node, new_place in zip(moved, sorted(place[node] for node in moved), strict=True):
            place[node] = new_place
            # The move may have broken the order of the keys that this node's transaction uses.
            self._unchecked.update(self._keys_of.get(node // self._width, {}))
        return None

    def _conflict(self, reached: Mapping[int, tuple[int, _Made | None]], source: int) -> Conflict:
        """Return the cycle through ``source``, with the guesses and earlier conflicts that it rests on.

        ``reached`` maps each node to its predecessor, and to the choice that added the edge between them.
        That is None for an edge that is known from the history.
        """
        cycle: list[tuple[int, Choice | None]] = []
        used: dict[Choice, _Made] = {}
        node = source
        while True:
            node, made = reached[node]
            if made is None:
                cycle.append((node, None))
            else:
                cycle.append((node, made.choice))
                used[made.choice] = made
            if node == source:
                break
        guesses = frozenset[int]().union(*(made.guesses for made in used.values()))
        self._spend(_STEPS_PER_CYCLE + len(cycle) + len(guesses))
        causes = [made.cause for made in used.values() if made.cause is not None]
        return Conflict(cycle[::-1], causes, guesses)
