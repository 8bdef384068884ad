"""Isolation checker for transactions over lists and registers, as in Elle (Kingsbury and Alvaro 2020).

Written values are unique, so the reads reveal which transaction observed which. Each isolation level forbids
some cycles of these dependencies. An indeterminate transaction whose writes no read observed may never have
happened.

The cycles among the known dependencies come first. For the levels that they do not rule out, ``write_orders``
searches the open orders of writes. Below snapshot isolation, any order that keeps the dependencies will do.
A level is satisfied only once ``witness`` has verified such an order.
"""

import re
from collections.abc import Collection, Hashable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from raftkv.lab.checkers.elle.cycles import Cycle, find_cycles, strongly_connected
from raftkv.lab.checkers.elle.dependencies import (
    ON,
    ORDER_EDGES,
    WR,
    WW,
    Edge,
    Graph,
    add_orders,
)
from raftkv.lab.checkers.elle.explanations import Explanation
from raftkv.lab.checkers.elle.levels import (
    CYCLIC_VERSIONS,
    LEVELS,
    NO_SERIAL_ORDER,
    NO_SNAPSHOT_ORDER,
    SERIALIZABLE,
    STRICT,
    SUFFIXES,
    Level,
    level_named,
    ruled_out,
)
from raftkv.lab.checkers.elle.lists import ListOrder
from raftkv.lab.checkers.elle.registers import RegisterOrder
from raftkv.lab.checkers.elle.transactions import APPEND, WRITE, collect, participants
from raftkv.lab.checkers.elle.witness import is_commit_order, is_witness
from raftkv.lab.checkers.elle.write_orders import BudgetSpent, Conflict, WriteOrderSearch
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict, one_of_each

MAX_STEPS, STEPS_PER_TRANSACTION = 2_000_000, 1_000
"""The default budget of the search for each level: a base, and what each transaction adds to it."""


class Isolation(NamedTuple):
    """Enough anomalies to rule out each violated level. The other levels hold, unless ``undecided``."""

    anomalies: tuple[Anomaly, ...]
    undecided: list[str]
    steps: int


def check_list_append(history: Sequence[Operation], consistency: str = STRICT) -> Verdict:
    """Check transactions on lists for an isolation level. ``transactions`` describes the operations.

    Steps count the edges built and searched.

    Raises ``HistoryError`` if two transactions append the same element, and
    ``ValueError`` if there is no such level.
    """
    return at_level(level_named(consistency), find_anomalies(history, APPEND))


def check_rw_register(
    history: Sequence[Operation], consistency: str = STRICT, *, initial: Hashable = None
) -> Verdict:
    """Check transactions on registers that start as ``initial``; otherwise as ``check_list_append``."""
    return at_level(level_named(consistency), find_anomalies(history, WRITE, initial))


def find_anomalies(
    history: Sequence[Operation],
    verb: str,
    initial: Hashable = None,
    *,
    writes_follow_reads: bool = False,
    max_steps: int | None = None,
    only: Level | None = None,
) -> Isolation:
    """Return the anomalies of a history, and the isolation levels that remain undecided.

    ``verb`` is ``APPEND`` for lists and ``WRITE`` for registers. ``max_steps`` is the budget for each level
    that needs a search. With ``writes_follow_reads``, a write of a register follows the version that its
    transaction read, even below snapshot isolation. To look for the anomalies of ``only`` one level takes far
    less time, and leaves the others undecided.
    """
    analysis = _Analysis(history, verb, initial, writes_follow_reads=writes_follow_reads)
    budget = max_steps or MAX_STEPS + STEPS_PER_TRANSACTION * len(history)
    if only:
        analysis.refute(only, budget)
    else:
        analysis.decide(budget)
    return analysis.result()


class _Analysis:
    """The dependencies of one history, and the levels that have been decided so far."""

    def __init__(
        self, history: Iterable[Operation], verb: str, initial: Hashable, *, writes_follow_reads: bool
    ) -> None:
        self._transactions = collect(history, verb, initial)
        self._initial = () if verb == APPEND else initial
        self._writes_follow_reads = writes_follow_reads
        # For each transaction, whether it is known to have taken effect.
        self._took_part = participants(self._transactions)
        order_type = ListOrder if verb == APPEND else RegisterOrder
        self._order = order_type(self._transactions, self._took_part)
        self._graph: Graph = [[] for _ in self._transactions.operations]
        self._order.add_edges(self._graph)
        add_orders(self._graph, self._transactions, self._took_part)
        # The writes whose order the reads may leave open, and which a search has to order.
        self._versions = self._order.open_versions()
        self._steps = sum(map(len, self._graph))  # building an edge counts as a step
        self._satisfied: list[Level] = []
        self._proofs: dict[str, tuple[WriteOrderSearch, Conflict]] = {}
        """Anomaly name -> the search that found no order of the writes, and its final conflict."""

    def decide(self, budget: int) -> None:
        """Decide for each isolation level whether the history satisfies it.

        A level is satisfied if there is a witness: an order of the transactions that the level allows. The
        strongest level comes first, because its witness also settles the weaker ones.
        """
        strict, *weaker = reversed(LEVELS.values())
        if self._is_open(strict):
            self._verify(strict, self._search(strict, budget))
        if strict not in self._satisfied:
            self._report_cycles()
        for level in weaker:
            if not self._is_open(level):
                continue
            if level.has_snapshots:
                self._verify(level, self._search(level, budget))
            else:
                self._sort(level)

    def refute(self, level: Level, budget: int) -> None:
        """Look for anomalies that a level forbids. An order that it allows is not verified."""
        if not self._is_open(level):
            return
        if not level.has_snapshots or self._search(level, budget).has_known_cycle:
            self._report_cycles()

    def result(self) -> Isolation:
        """Return what is known. Each search that proved that no order exists becomes an anomaly."""
        transactions = self._transactions
        for name, (search, proof) in self._proofs.items():
            transactions.anomalies[name] = Explanation(transactions, self._order).of_search(
                name, search, proof
            )
        undecided = [name for name, level in LEVELS.items() if self._is_open(level)]
        return Isolation(
            one_of_each(transactions.anomalies.values(), self._steps).anomalies, undecided, self._steps
        )

    def _is_open(self, level: Level) -> bool:
        """Return whether a level is undecided: no anomaly violates it, and no satisfied level implies it."""
        is_violated = any(map(level.forbids, [*self._transactions.anomalies, *self._proofs]))
        is_satisfied = any(stronger.implies(level) for stronger in self._satisfied)
        return not is_violated and not is_satisfied

    def _search(self, level: Level, budget: int) -> WriteOrderSearch:
        """Search the possible orders of the writes, for a level of snapshot isolation or above.

        A proof that none exists goes into ``_proofs``. If the budget runs out, the level stays undecided.
        """
        search = WriteOrderSearch(self._transactions.operations, self._graph, self._versions, level, budget)
        proof = None
        # A cycle that holds under every order needs no search; ``_report_cycles`` reports those.
        if not search.has_known_cycle:
            with suppress(BudgetSpent):
                proof = search.run()
        self._steps += search.steps
        if proof is not None:
            name = (NO_SERIAL_ORDER if level.is_serial else NO_SNAPSHOT_ORDER) + SUFFIXES[level.order]
            # Forget the earlier proofs that rule out no level beyond those of this one.
            self._proofs = {old: kept for old, kept in self._proofs.items() if _adds_levels(old, [name])}
            self._proofs[name] = search, proof
        return search

    def _verify(self, level: Level, search: WriteOrderSearch) -> None:
        """Mark a level as satisfied if its search has found an order, and that order passes a replay."""
        operations = self._transactions.operations
        if search.has_order and is_witness(operations, search.events(self._took_part), level, self._initial):
            self._satisfied.append(level)

    def _sort(self, level: Level) -> None:
        """Mark a level below snapshot isolation as satisfied if it allows commits in topological order."""
        # The edges that the level respects, as bit flags. ``ON`` continues an edge through a helper node.
        kinds = WW | ON | ORDER_EDGES[level.order]
        if level.reads_committed:
            kinds |= WR
        successors = [[edge.target for edge in edges if edge.kind & kinds] for edges in self._certain_graph]
        topological = [node for component in reversed(strongly_connected(successors)) for node in component]
        operations = self._transactions.operations
        # The nodes after the transactions are helper nodes.
        order = [node for node in topological if node < len(operations) and self._took_part[node]]
        if is_commit_order(
            operations,
            order,
            level,
            self._initial,
            on_lists=self._transactions.verb == APPEND,
            writes_follow_reads=self._writes_follow_reads,
        ):
            self._satisfied.append(level)

    @cached_property
    def _certain_graph(self) -> Graph:
        """The dependencies that hold even below snapshot isolation."""
        return self._certain(self._graph)

    def _certain(self, graph: Graph) -> Graph:
        """Return those of the dependencies that hold even below snapshot isolation.

        For lists, that is all of them. The WW edges of registers are inferred on the assumption of snapshots,
        so they are dropped, except, with ``writes_follow_reads``, where a transaction overwrites what it
        read.
        """
        order = self._order
        if isinstance(order, ListOrder):
            return graph

        def is_certain(source: int, edge: Edge) -> bool:
            return edge.kind != WW or (self._writes_follow_reads and order.follows_read(source, edge))

        return [[edge for edge in edges if is_certain(node, edge)] for node, edges in enumerate(graph)]

    def _report_cycles(self) -> None:
        """Report the cycles among the known dependencies."""
        transactions, order = self._transactions, self._order
        cycles = self._cycles(self._graph, self._certain_graph)
        if isinstance(order, RegisterOrder):
            cycles = self._accusing_stale_reads(cycles, order)
        for name, cycle in cycles.items():
            transactions.anomalies[name] = Explanation(transactions, order).of_cycle(cycle)

    def _cycles(self, graph: Graph, certain: Graph) -> dict[str, Cycle]:
        """Return the shortest cycle of each anomaly that is not reported yet."""
        known = self._transactions.anomalies
        cycles: dict[str, Cycle] = {}
        for cycle in _shortest_first(certain):
            if cycle.name not in known:
                cycles.setdefault(cycle.name, cycle)
        if self._transactions.verb == APPEND:
            return cycles
        # Registers have further WW edges from snapshot isolation upwards. A G0 or G1c that needs them does
        # not violate the weaker levels, so it gets another name.
        for cycle in _shortest_first(graph):
            name = re.sub("^G0|^G1c", CYCLIC_VERSIONS, cycle.name)
            if _adds_levels(name, [*known, *cycles]):
                cycles[name] = cycle._replace(name=name)
        return cycles

    def _accusing_stale_reads(self, cycles: dict[str, Cycle], order: RegisterOrder) -> dict[str, Cycle]:
        """Replace the cycles that order two versions by a stale read. The same levels stay ruled out.

        Such a cycle is a sound proof, but it reverses the order of two writes and so accuses a right read.
        """
        reversing = [name for name, one in cycles.items() if any(map(order.rests_on_stale_read, one.edges))]
        if not reversing:
            return cycles
        graph: Graph = [[] for _ in self._transactions.operations]
        order.add_edges(graph, order.stale_reads)
        add_orders(graph, self._transactions, self._took_part)
        direct = self._cycles(graph, self._certain(graph))
        kept = {name: cycle for name, cycle in cycles.items() if name not in reversing}
        kept |= {name: direct[name] for name in reversing if name in direct}
        for name, cycle in (*direct.items(), *cycles.items()):
            if _adds_levels(name, [*self._transactions.anomalies, *kept]):
                kept[name] = cycle
        return kept


def _adds_levels(name: str, others: Collection[str]) -> bool:
    """Return whether an anomaly rules out a level that the others allow."""
    return ruled_out([*others, name]) != ruled_out(others)


def _shortest_first(graph: Graph) -> list[Cycle]:
    return sorted(find_cycles(graph), key=lambda cycle: len(cycle.numbers))


def at_level(level: Level, isolation: Isolation) -> Verdict:
    """Reduce the result of ``find_anomalies`` to the anomalies that a level forbids."""
    forbidden = [anomaly for anomaly in isolation.anomalies if level.forbids(anomaly.name)]
    verdict = one_of_each(forbidden, isolation.steps)
    if not verdict.anomalies and level.name in isolation.undecided:
        reason = f"{level.name} is undecided: the search for an order of the writes ran out of steps"
        return Verdict(Validity.UNKNOWN, isolation.steps, reason)
    if not verdict.anomalies:
        return verdict
    summary = f"not {level.name}"
    # Say "serializable, but not ..." only if serializability is neither violated nor undecided.
    unproven = [*ruled_out([anomaly.name for anomaly in verdict.anomalies]), *isolation.undecided]
    if level.name == STRICT and SERIALIZABLE not in unproven:
        summary = f"{SERIALIZABLE}, but not {STRICT}"
    return verdict._replace(reason=f"{summary}: {verdict.reason}")
