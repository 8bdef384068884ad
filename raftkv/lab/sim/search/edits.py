"""Edits that simplify a scenario. Each returns a new scenario."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from raftkv.lab.sim.scenario import Fault, Operation, Scenario
from raftkv.lab.workloads.mixed import MixedWorkload


def with_fault(scenario: Scenario, number: int, fault: Fault) -> Scenario:
    """Replace the fault at position ``number``."""
    faults = scenario.faults
    return in_order(replace(scenario, faults=(*faults[:number], fault, *faults[number + 1 :])))


def with_operation(scenario: Scenario, number: int, operation: Operation) -> Scenario:
    """Replace the operation at position ``number``."""
    operations = scenario.operations
    changed = (*operations[:number], operation, *operations[number + 1 :])
    return in_order(replace(scenario, operations=changed))


def in_order(scenario: Scenario) -> Scenario:
    """Sort faults and operations by time, as in the text form."""
    return replace(
        scenario,
        faults=tuple(sorted(scenario.faults, key=lambda fault: fault.at)),
        operations=tuple(sorted(scenario.operations, key=lambda operation: operation.at)),
    )


def with_nodes(scenario: Scenario, nodes: int) -> Scenario:
    """Reduce the initial cluster to ``nodes`` members.

    Faults and links of the dropped members are removed, and their clients use n1.
    """
    gone = [f"n{number}" for number in range(nodes + 1, scenario.nodes + 1)]
    faults = []
    for fault in scenario.faults:
        words = tuple(word for word in fault.words if not any(name in gone for name in word.split(">")))
        if words == fault.words or (words and fault.kind == "cut"):
            faults.append(fault._replace(words=words))
    operations = tuple(one._replace(via="n1") if one.via in gone else one for one in scenario.operations)
    heal = scenario.heal
    if heal is not None:
        heal = heal._replace(core=tuple(name for name in heal.core if name not in gone) or ("n1",))
    return replace(scenario, nodes=nodes, faults=tuple(faults), operations=operations, heal=heal)


def with_names(scenario: Scenario, names: Mapping[str, str]) -> Scenario:
    """Rename keys and values in all operations."""

    def renamed(one: Operation) -> Operation:
        at = int(scenario.workload == MixedWorkload.name)  # `mixed` operations start with a workload name
        head, (verb, *rest) = one.words[:at], one.words[at:]
        words = (verb, *(names.get(word, word) for word in rest))
        if words[0] in ("scan", "list"):
            words = tuple(dict.fromkeys(words))
        elif words[0] == "move" and words[1] == words[2]:
            words = ("cas", words[1], words[3])
        return one._replace(words=head + words)

    return replace(scenario, operations=tuple(renamed(one) for one in scenario.operations))


def times_of(scenario: Scenario) -> list[float]:
    """Return the distinct times of all faults and operations, in order."""
    events: list[Fault | Operation] = [*scenario.faults, *scenario.operations]
    return sorted({event.at for event in events})


def sooner(scenario: Scenario, begin: float, seconds: float) -> Scenario:
    """Move all events from ``begin`` onwards, including the healing, ``seconds`` earlier."""

    def moved(at: float) -> float:
        return round(at - seconds, 3) if at >= begin else at

    heal = scenario.heal
    return replace(
        scenario,
        faults=tuple(fault._replace(at=moved(fault.at)) for fault in scenario.faults),
        operations=tuple(one._replace(at=moved(one.at)) for one in scenario.operations),
        heal=heal._replace(at=moved(heal.at)) if heal is not None else None,
    )


def last_seconds(scenario: Scenario, end: float, seconds: float, begin: float) -> Scenario:
    """Keep only the events in the ``seconds`` before ``end``, shifted to start at ``begin``.

    A fault that started earlier and is still active starts at ``begin``. The healing is shifted too.
    """
    start = end - seconds

    def moved(at: float) -> float:
        return round(at - start + begin, 3)

    faults = []
    for fault in scenario.faults:
        if start <= fault.at < end:
            faults.append(fault._replace(at=moved(fault.at)))
        elif fault.at < start < fault.at + fault.seconds:
            left = round(fault.at + fault.seconds - start, 3)
            faults.append(fault._replace(at=begin, seconds=max(left, 0.001)))
    kept = (one for one in scenario.operations if start <= one.at < end)
    operations = tuple(one._replace(at=moved(one.at)) for one in kept)
    heal = scenario.heal
    moved_heal = heal._replace(at=moved(heal.at)) if heal is not None else None
    return in_order(replace(scenario, faults=tuple(faults), operations=operations, heal=moved_heal))


def rounded(scenario: Scenario, digits: int) -> Scenario:
    """Round all times and durations to ``digits`` decimal places."""
    heal = scenario.heal
    return in_order(
        replace(
            scenario,
            faults=tuple(_rounded_fault(fault, digits) for fault in scenario.faults),
            operations=tuple(one._replace(at=round(one.at, digits)) for one in scenario.operations),
            heal=heal._replace(at=rounded_up(heal.at)) if heal is not None else None,
        )
    )


def rounder_faults(fault: Fault) -> Iterator[Fault]:
    """Yield the fault with its times rounded to 0, 1 and 2 decimal places."""
    for digits in (0, 1, 2):
        yield _rounded_fault(fault, digits)


def _rounded_fault(fault: Fault, digits: int) -> Fault:
    shortest: float = 10.0**-digits
    seconds = max(round(fault.seconds, digits), shortest) if fault.seconds else 0.0
    return fault._replace(at=round(fault.at, digits), seconds=seconds)


def rounded_up(at: float) -> float:
    """Round a time up to a tenth of a second."""
    return int(at * 10 + 0.999) / 10
