"""Reads scenario files, validates them before the run, and reports the lines that it did not carry out."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.faults.driver import check_fault, ignored_in
from raftkv.lab.sim.faults.triggers import effect_of, strangers_in
from raftkv.lab.sim.requests import check_request, foreign_keys, ignored_words
from raftkv.lab.sim.scenario import Operation, Scenario, member_number, parse_scenario
from raftkv.lab.sim.world.limits import LIMITS
from raftkv.lab.sim.world.members import SWITCHES
from raftkv.lab.sim.world.world import OPTIONS
from raftkv.lab.workloads import make
from raftkv.text.durations import whole_duration
from raftkv.text.files import TextError, decode

MAX_BYTES = 64 * 1024 * 1024
"""Maximum size of a scenario file in bytes. A larger file is rejected."""

MAX_NODES = 100
"""Maximum number of initial members. A scenario with more is rejected."""

MAX_LISTED_LINES = 8
"""The line numbers that a note lists. It counts the others."""

_SWITCH_VALUES = {
    **dict.fromkeys(("true", "yes", "on", "1"), "true"),
    **dict.fromkeys(("false", "no", "off", "0"), "false"),
}


def read_scenario(path: Path) -> Scenario:
    """Return the scenario in a file. Raises OSError, and ConfigError with the line and the cause."""
    with path.open("rb") as file:
        data = file.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise ConfigError(f"not a scenario: the file is larger than {MAX_BYTES >> 20} MiB")
    try:
        scenario = parse_scenario(decode(data, str(path)))
    except TextError as error:
        raise ConfigError(str(error)) from None
    with _errors_at(scenario, "nodes"):
        if not 1 <= scenario.nodes <= MAX_NODES:
            raise ConfigError(f"nodes must be from 1 to {MAX_NODES}")
    with _errors_at(scenario, "workload"):
        if scenario.workload not in API_WORKLOADS:
            make(scenario.workload, clients=1, random=Random(0))  # fails for an unknown name
    for fault in scenario.faults:
        with _errors_at(scenario, fault):
            check_fault(fault)
    scenario = _with_checked_requests(scenario)
    healed = scenario.heal.core if scenario.heal else ()
    with _errors_at(scenario, "heal"):
        for name in healed:
            member_number(name)
    for item, name in strangers_in(scenario):
        cause = f"{name} is not a member: the scenario has 'nodes {scenario.nodes}', and no line adds {name}"
        raise scenario.error_at(item, cause)
    options = {}
    for name, value in scenario.options.items():
        with _errors_at(scenario, f"option {name}"):
            options[name] = _option_value(name, value)
    return replace(scenario, options=options)


def _with_checked_requests(scenario: Scenario) -> Scenario:
    """Return the scenario with the keywords of its requests in lower case. Raises ConfigError."""
    operations, lines = [], dict(scenario.lines)
    for operation in scenario.operations:
        with _errors_at(scenario, operation):
            checked = operation._replace(words=check_request(scenario.workload, operation.words))
        operations.append(checked)
        lines[checked] = lines[operation]
    return replace(scenario, operations=tuple(operations), lines=lines)


def untested_lines(scenario: Scenario, fates: Mapping[Operation, str]) -> Iterator[str]:
    """Yield notes on the lines of a script that failed, were skipped, or were partly ignored.

    ``fates`` describes the outcome of each request that did not succeed, or did less than its line says.
    """
    if not scenario.lines:  # a generated scenario has no script
        return
    texts: list[tuple[object, str]] = [(operation, f"request {fate}") for operation, fate in fates.items()]
    texts += [*ignored_words(scenario), *foreign_keys(scenario)]
    for fault in scenario.faults:
        if fault.at >= scenario.safety_end:
            texts.append((fault, f"ignored, since faults end at {scenario.safety_end:g} s"))
            continue
        effect = effect_of(fault)  # for a trigger, the fault that it injects
        if words := ignored_in(effect):
            texts.append((fault, f"{effect.kind} ignores {words!r}"))
    yield from _by_line(scenario, texts)


def refuse_foreign_keys(scenario: Scenario, check: str) -> None:
    """Raise ConfigError if a script's keys may be the reason that a check of the responses failed."""
    if causes := "; ".join(_by_line(scenario, foreign_keys(scenario))):
        raise ConfigError(f"{causes}. That may be why the check {check!r} failed; use other keys")


def _by_line(scenario: Scenario, texts: Iterable[tuple[object, str]]) -> Iterator[str]:
    """Yield each text once, after the numbers of the lines that it is about."""
    numbers_by_text: dict[str, list[int]] = {}
    numbered = {(scenario.lines[item], text) for item, text in texts if item in scenario.lines}
    for number, text in sorted(numbered):
        numbers_by_text.setdefault(text, []).append(number)
    for text, numbers in numbers_by_text.items():
        listed = ", ".join(map(str, numbers[:MAX_LISTED_LINES]))
        if len(numbers) > MAX_LISTED_LINES:
            listed += f" and {len(numbers) - MAX_LISTED_LINES} more"
        noun = "line" if len(numbers) == 1 else "lines"
        yield f"{noun} {listed}: {text}"


@contextmanager
def _errors_at(scenario: Scenario, item: object) -> Iterator[None]:
    """Add the line number of a fault, operation or setting to a ConfigError that the block raises."""
    try:
        yield
    except ConfigError as error:
        raise scenario.error_at(item, str(error)) from None


def _option_value(name: str, value: str) -> str:
    """Return the value of an option in the form that the simulator reads."""
    known = [*OPTIONS, *SWITCHES, *LIMITS]
    if name not in known:
        raise ConfigError(f"unknown option {name!r}; use one of {', '.join(known)}")
    if OPTIONS.get(name) is bool or name in SWITCHES:
        if value not in _SWITCH_VALUES:
            raise ConfigError(f"option {name} must be 'true' or 'false'")
        return _SWITCH_VALUES[value]
    if name in ("heartbeat-interval", "election-timeout"):
        if not (duration := whole_duration(value, "ms")):
            raise ConfigError(f"option {name} must be whole milliseconds above 0, such as 100, 100ms or 1s")
        return str(duration)
    try:
        number = int(value)
    except ValueError:
        raise ConfigError(f"option {name} must be a whole number") from None
    if name in LIMITS and number and number < LIMITS[name].minimum:
        raise ConfigError(f"option {name} must be at least {LIMITS[name].minimum}, or 0 for the default")
    return str(number)
