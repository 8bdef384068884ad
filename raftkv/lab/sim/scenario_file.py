"""Reads scenario files, and validates them before the run starts."""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.faults import damage
from raftkv.lab.sim.faults.driver import EXTENSIONS, KILL, ROLES
from raftkv.lab.sim.faults.kinds import MEMBER, Argument, one_of
from raftkv.lab.sim.faults.triggers import effect_of, with_members
from raftkv.lab.sim.scenario import (
    Fault,
    Scenario,
    member_number,
    parse_conditions,
    parse_delay,
    parse_links,
    parse_scenario,
    parse_seconds,
)
from raftkv.lab.sim.world import io_faults
from raftkv.lab.sim.world.limits import LIMITS
from raftkv.lab.sim.world.members import SWITCHES
from raftkv.lab.sim.world.world import OPTIONS, OUTCOMES
from raftkv.lab.workloads import make
from raftkv.text import TextError, decode
from raftkv.text.durations import whole_duration

MAX_BYTES = 64 * 1024 * 1024
"""Maximum size of a scenario file in bytes. A larger file is rejected."""

MAX_NODES = 100
"""Maximum number of initial members. A scenario with more is rejected."""

_SWITCH_VALUES = {
    **dict.fromkeys(("true", "yes", "on", "1"), "true"),
    **dict.fromkeys(("false", "no", "off", "0"), "false"),
}


def _factor(word: str) -> None:
    try:
        valid = 0 <= float(word) < math.inf
    except ValueError:
        valid = False
    if not valid:
        raise ConfigError(f"{word!r} is not a factor such as 1.5")


_DIRECTION = one_of(("out", "in", "both", "one"))
_FILE = one_of(("wal", "snapshot"))
_DISK_CALL = (
    MEMBER,
    one_of((*io_faults.CALLS, io_faults.ANY)),
    one_of((*io_faults.FILES, io_faults.ANY)),
    ("SKIP", io_faults.parse_skip),
)
_ARGUMENTS: dict[str, Sequence[Argument]] = {
    **dict.fromkeys(("kill", "start", "pause", "full-disk", "disk-error"), (MEMBER,)),
    **dict.fromkeys(("transfer", "snapshot", "add", "promote"), (MEMBER,)),
    **dict.fromkeys(("slow-disk", "drift"), (MEMBER, ("FACTOR", _factor))),
    "crash": (MEMBER, one_of(OUTCOMES)),
    "leader-crash": (one_of(OUTCOMES),),
    "shutdown": (MEMBER,),
    "restart": (MEMBER, one_of([*OUTCOMES, KILL])),
    "isolate": (MEMBER, _DIRECTION),
    "leader-cut": (_DIRECTION,),
    "coups": (one_of(("out", "in", "both")), ("DURATION", parse_delay)),
    "weather": (("1ms..30ms", str),),
    "io-error": (*_DISK_CALL, one_of(io_faults.ERRORS)),
    "crash-at": (*_DISK_CALL, one_of((*OUTCOMES, io_faults.KILL))),
    "rot": (MEMBER, _FILE),
    "damage": (MEMBER, _FILE, one_of(damage.DAMAGE_KINDS)),
    "jump": (MEMBER, ("DURATION", parse_seconds)),
    **dict.fromkeys(("wipe", "copy-disk", "rollback"), (MEMBER,)),
    **dict.fromkeys(("remove", "hung-disk"), (MEMBER,)),
    **{name: kind.arguments for name, kind in EXTENSIONS.items()},
}
"""The required arguments of each kind of fault."""


def read_scenario(path: Path) -> Scenario:
    """Return the scenario in a file. Raises OSError, and ConfigError with the line and the cause."""
    with path.open("rb") as file:
        data = file.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise ConfigError(f"not a scenario: the file is larger than {MAX_BYTES >> 20} MiB")
    try:
        scenario = parse_scenario(decode(data))
    except TextError as error:
        raise ConfigError(str(error)) from None
    with _at(scenario, "nodes"):
        if not 1 <= scenario.nodes <= MAX_NODES:
            raise ConfigError(f"nodes must be from 1 to {MAX_NODES}")
    with _at(scenario, "workload"):
        if scenario.workload not in API_WORKLOADS:
            make(scenario.workload, clients=1, random=Random(0))
    for fault in scenario.faults:
        with _at(scenario, fault):
            _check_fault(with_members(effect_of(fault), dict.fromkeys(ROLES, "n1")))
    with _at(scenario, "heal"):
        for name in scenario.heal.core if scenario.heal else ():
            member_number(name)
    options = {}
    for name, value in scenario.options.items():
        with _at(scenario, f"option {name}"):
            options[name] = _option_value(name, value)
    return replace(scenario, options=options)


@contextmanager
def _at(scenario: Scenario, item: object) -> Iterator[None]:
    try:
        yield
    except ConfigError as error:
        raise scenario.error_at(item, str(error)) from None


def _check_fault(fault: Fault) -> None:
    arguments = _ARGUMENTS.get(fault.kind, ())
    surplus = fault.kind == "damage" and len(fault.words) > len(arguments)
    if len(fault.words) < len(arguments) or surplus:
        usage = " ".join(["at TIME", fault.kind, *(name for name, _ in arguments)])
        raise ConfigError(f"wrong number of arguments; use '{usage}'")
    for word, (_, check) in zip(fault.words, arguments, strict=False):
        check(word)
    if fault.kind in EXTENSIONS and (check_all := EXTENSIONS[fault.kind].check):
        check_all(fault.words)
    elif fault.kind == "cut":
        parse_links(fault.words)
    elif fault.kind == "weather":
        parse_conditions(fault.words)
    elif fault.kind == "drift" and not float(fault.words[1]):
        raise ConfigError("the factor of a drift must be above 0")


def _option_value(name: str, value: str) -> str:
    """Return the value of an option in the form that the simulator reads."""
    if name not in (known := [*OPTIONS, *SWITCHES, *LIMITS]):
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
