"""Isolation checker for transactions over lists and registers, as in Elle (Kingsbury and Alvaro 2020).

Written values are unique, so the reads reveal which transaction observed which. Each isolation level forbids
some cycles of these dependencies. An indeterminate transaction whose writes no read observed may never have
happened.
"""

import re
from collections.abc import Hashable, Iterable, Sequence

from raftkv.lab.checkers.elle.cycles import Cycle, find_cycles
from raftkv.lab.checkers.elle.dependencies import PROCESS, RW, WR, WW, Edge, Graph, add_orders
from raftkv.lab.checkers.elle.levels import LEVELS, SERIALIZABLE, STRICT, Level, level_named, ruled_out
from raftkv.lab.checkers.elle.lists import ListOrder
from raftkv.lab.checkers.elle.registers import RegisterOrder
from raftkv.lab.checkers.elle.transactions import APPEND, WRITE, Transactions, anomaly, collect, participants
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.values import show, show_name
from raftkv.lab.checkers.verdict import Anomaly, Verdict, one_of_each


class CycleAnomaly(Anomaly):
    """A cycle of transactions. ``reasons[i]`` says why ``operations[i]`` must precede the next one."""

    reasons: Sequence[str] = ()


def check_list_append(history: Sequence[Operation], consistency: str = STRICT) -> Verdict:
    """Check transactions on lists for an isolation level. ``transactions`` describes the operations.

    Steps count the graph's edges. Raises ``HistoryError`` if two transactions append the same element, and
    ``ValueError`` if there is no such level.
    """
    return at_level(level_named(consistency), find_anomalies(history, APPEND))


def check_rw_register(
    history: Sequence[Operation], consistency: str = STRICT, *, initial: Hashable = None
) -> Verdict:
    """Check transactions on registers that start as ``initial``; otherwise as ``check_list_append``."""
    return at_level(level_named(consistency), find_anomalies(history, WRITE, initial))


def find_anomalies(history: Iterable[Operation], verb: str, initial: Hashable = None) -> Verdict:
    """Return a verdict with enough anomalies to rule out each level that the history violates."""
    found = collect(history, verb, initial)
    took_part = participants(found)
    order = (ListOrder if verb == APPEND else RegisterOrder)(found, took_part)
    graph: Graph = [[] for _ in found.operations]
    order.add_edges(graph)
    add_orders(graph, found, took_part)
    cycles, inferred = _shortest_first(graph), []
    if verb == WRITE and cycles:  # the WW edges of registers do not hold below snapshot isolation
        certain = [[edge for edge in edges if edge.kind != WW] for edges in graph]
        cycles, inferred = _shortest_first(certain), cycles
    for cycle in cycles:
        if cycle.name not in found.anomalies:
            found.anomalies[cycle.name] = _explained(found, cycle, order)
    for cycle in inferred:
        name = re.sub("^G0|^G1c", "cyclic-versions", cycle.name)
        if ruled_out([*found.anomalies, name]) != ruled_out(found.anomalies):
            found.anomalies[name] = _explained(found, cycle._replace(name=name), order)
    return one_of_each(found.anomalies.values(), sum(map(len, graph)))


def _shortest_first(graph: Graph) -> list[Cycle]:
    return sorted(find_cycles(graph), key=lambda cycle: len(cycle.numbers))


def at_level(level: Level, everything: Verdict) -> Verdict:
    """Reduce the result of ``find_anomalies`` to the anomalies that a level forbids."""
    verdict = one_of_each((one for one in everything.anomalies if level.forbids(one.name)), everything.steps)
    if not verdict.anomalies:
        return verdict
    summary = f"not {level.name}"
    if level.name == STRICT:
        is_serializable = not any(LEVELS[SERIALIZABLE].forbids(one.name) for one in verdict.anomalies)
        summary = "serializable, but not strictly" if is_serializable else "not serializable"
    return verdict._replace(reason=f"{summary}: {verdict.reason}")


def _explained(found: Transactions, cycle: Cycle, order: ListOrder | RegisterOrder) -> Anomaly:
    """Return a cycle as an anomaly with a sentence for each of its edges."""
    count = len(cycle.numbers)
    sentences = [
        _sentence(found, edge, f"T{place + 1}", f"T{(place + 1) % count + 1}", cycle.numbers[place])
        + order.explain(edge)
        for place, edge in enumerate(cycle.edges)
    ]
    last = "so each must come before the next, and the last one before the first"
    operations = [found.operations[one] for one in cycle.numbers]
    explained = CycleAnomaly(*anomaly(cycle.name, [*sentences, last], operations))
    explained.reasons = sentences
    return explained


def _sentence(found: Transactions, edge: Edge, source: str, target: str, number: int) -> str:
    """Explain why the transaction labelled ``source``, which has this number, precedes ``target``."""
    key, (before, after) = show_name(edge.key), map(show, edge.elements)
    if edge.kind == WW:
        return f"{target}'s {found.verb} of {after} to {key} followed {source}'s {found.verb} of {before}"
    if edge.kind == WR:
        return f"{target} observed {source}'s {found.verb} of {before} to {key}"
    if edge.kind == RW:
        return f"{source} did not observe {target}'s {found.verb} of {after} to {key}"
    if edge.kind == PROCESS:
        return f"process {found.operations[number].process} did {source} before {target}"
    return f"{source} had returned before {target} was called"
