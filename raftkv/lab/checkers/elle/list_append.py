"""Strict serializability checker for transactions over lists: Elle's list-append (Kingsbury, Alvaro 2020).

Elements are unique, so the reads reveal the order of the appends and which transaction observed which. A
history is serializable if these dependencies have no cycle, and strictly serializable if they also have none
together with real-time order. Anomalies have Elle's names. The check is exact: if it finds no anomaly, every
order that respects the dependencies produces the recorded responses. An indeterminate transaction whose
appends no read observed may never have happened.
"""

from collections.abc import Iterable, Sequence

from raftkv.lab.checkers.elle.cycles import Cycle, find_cycles
from raftkv.lab.checkers.elle.dependencies import PROCESS, RW, WR, WW, Edge, build_graph
from raftkv.lab.checkers.elle.transactions import Transactions, anomaly, collect
from raftkv.lab.checkers.elle.versions import orders_of
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.values import show, show_name
from raftkv.lab.checkers.verdict import Anomaly, Verdict, one_of_each

STRICT, SERIALIZABLE = "strict-serializable", "serializable"
_ORDER_ONLY = ("-process", "-realtime")


class CycleAnomaly(Anomaly):
    """A cycle of transactions. ``reasons[i]`` says why ``operations[i]`` must precede the next one."""

    reasons: Sequence[str] = ()


def check_list_append(history: Sequence[Operation]) -> Verdict:
    """Check transactions for strict serializability. ``transactions`` describes the operations.

    Steps count the graph's edges. Raises ``HistoryError`` if two transactions append the same element.
    """
    found = collect(history)
    orders, anomalies = orders_of(found)
    graph = build_graph(found, orders)
    cycles = sorted(find_cycles(graph), key=lambda cycle: len(cycle.numbers))
    anomalies = [*found.internal, *anomalies, *(_explained(found, cycle) for cycle in cycles)]
    steps = sum(map(len, graph))
    verdict = one_of_each(anomalies, steps)
    if not anomalies:
        return verdict
    level = "serializable, but not strictly" if is_serializable(anomalies) else "not serializable"
    return verdict._replace(reason=f"{level}: {verdict.reason}")


def is_serializable(anomalies: Iterable[Anomaly]) -> bool:
    """Return whether these anomalies violate only real-time order or process order."""
    return all(one.name.endswith(_ORDER_ONLY) for one in anomalies)


def without_real_time(verdict: Verdict) -> Verdict:
    """Turn a verdict on strict serializability into one on serializability.

    Every cycle of data dependencies alone is reported as such, so the other anomalies can be dropped.
    """
    kept = one_of_each((one for one in verdict.anomalies if not is_serializable([one])), verdict.steps)
    return kept._replace(reason=f"not serializable: {kept.reason}") if kept.anomalies else kept


def _explained(found: Transactions, cycle: Cycle) -> Anomaly:
    """Return a cycle as an anomaly with a sentence for each of its edges."""
    count = len(cycle.numbers)
    sentences = [
        _sentence(found, edge, f"T{place + 1}", f"T{(place + 1) % count + 1}", cycle.numbers[place])
        for place, edge in enumerate(cycle.edges)
    ]
    last = "so each must come before the next, and the last one before the first"
    operations = [found.operations[one] for one in cycle.numbers]
    explained = CycleAnomaly(*anomaly(cycle.name, [*sentences, last], operations))
    explained.reasons = sentences
    return explained


def _sentence(found: Transactions, edge: Edge, source: str, target: str, number: int) -> str:
    """Explain why the transaction labelled ``source``, which has this number, precedes ``target``."""
    key, (before, after) = edge.key, edge.elements
    if edge.kind == WW:
        later = f"{target}'s append of {show(after)} to {show_name(key)}"
        return f"{later} followed {source}'s append of {show(before)}"
    if edge.kind == WR:
        return f"{target} observed {source}'s append of {show(before)} to {show_name(key)}"
    if edge.kind == RW:
        return f"{source} did not observe {target}'s append of {show(after)} to {show_name(key)}"
    if edge.kind == PROCESS:
        return f"process {found.operations[number].process} did {source} before {target}"
    return f"{source} had returned before {target} was called"
