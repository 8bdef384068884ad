"""The faults ``hold``, ``duplicate`` and ``release``; see ``held_messages.py``."""

from collections.abc import Callable, Sequence
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.sim.faults.kinds import Argument, FaultKind, Injector
from raftkv.lab.sim.scenario import Fault, member_number, parse_percent
from raftkv.lab.sim.world.held_messages import ANY, KINDS, MESSAGE_KINDS, Selection, parse_kinds
from raftkv.lab.sim.world.tracer import Link

_DUPLICABLE = tuple(MESSAGE_KINDS.values())


def _parse_link(word: str) -> Link:
    source, arrow, target = word.partition(">")
    if not arrow:
        raise ConfigError(f"{word!r} is not a link; use n1>n2, with * for every member")
    first, second = (ANY if name == "*" else member_number(name) for name in (source, target))
    return first, second


def _parse_selection(words: Sequence[str], known: Sequence[str] = KINDS) -> Selection:
    return Selection(_parse_link(words[0]), parse_kinds(words[1:], known))


def _parse_release(words: Sequence[str]) -> tuple[Selection, float]:
    if not words[-1].endswith("%"):
        return _parse_selection(words), 1.0
    if not 0 <= (share := parse_percent(words[-1])) <= 1:
        raise ConfigError(f"{words[-1]!r} is not between 0% and 100%")
    return _parse_selection(words[:-1]), share


def _hold(driver: Injector, fault: Fault) -> None:
    driver.schedule_end(fault, _select(driver.world.network.held.holding, _parse_selection(fault.words)))


def _duplicate(driver: Injector, fault: Fault) -> None:
    """Keep copies. That disturbs nothing until they are released, so it is not counted as an active fault."""
    end = _select(driver.world.network.held.copying, _parse_selection(fault.words, _DUPLICABLE))
    if fault.seconds:
        driver.world.loop.call_later(fault.seconds, end)


def _select(selections: list[Selection], selection: Selection) -> Callable[[], None]:
    """Add a selection to a list, and return a function that removes it unless healing already has."""

    def end() -> None:
        if selection in selections:
            selections.remove(selection)

    selections.append(selection)
    return end


def _release(driver: Injector, fault: Fault) -> None:
    """Deliver held messages. Those for a stopped member stay held."""
    world = driver.world
    running = [number for number, member in world.members.items() if member.node is not None]
    random = Random(f"{world.scenario.seed}:release:{world.loop.now:.6f}")
    world.network.held.release(*_parse_release(fault.words), random, running)


_LINK: Argument = ("FROM>TO", _parse_link)

MESSAGE_FAULTS = {
    "hold": FaultKind(_hold, (_LINK,), check=_parse_selection),
    "duplicate": FaultKind(_duplicate, (_LINK,), check=lambda words: _parse_selection(words, _DUPLICABLE)),
    "release": FaultKind(_release, (_LINK,), check=_parse_release),
}
