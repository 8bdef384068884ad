"""The interface for faults that are implemented outside the driver.

A module describes each of its faults with a ``FaultKind`` and lists it in ``driver.EXTENSIONS``. Scenario
files then accept and validate the fault, triggers can inject it, and campaigns count it.
"""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, Protocol

from raftkv.errors import ConfigError
from raftkv.lab.sim.scenario import Fault, member_number
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import Part

Argument = tuple[str, Callable[[str], object]]
"""An argument of a fault: its name in the usage line, and a check that raises ConfigError."""

MEMBER: Argument = ("MEMBER", member_number)


def one_of(choices: Collection[str]) -> Argument:
    """Return an argument that must be one of ``choices``."""

    def check(word: str) -> None:
        if word not in choices:
            raise ConfigError(f"{word!r} is not one of {', '.join(choices)}")

    return "|".join(choices), check


class Injector(Protocol):
    """The driver, as a fault sees it."""

    healed_at: float | None

    @property
    def world(self) -> World:
        """The world of the run."""

    def member_of(self, fault: Fault) -> Member:
        """Return the member that a fault's first argument names. Raises ConfigError."""

    def schedule_end(self, fault: Fault, end: Callable[[], None]) -> None:
        """Count the fault as active, and call ``end`` after its duration, if it has one."""


class FaultKind(NamedTuple):
    """A kind of fault: how to inject it, its required arguments, and the part of a core that it needs.

    ``check`` validates all arguments together, including optional ones, and raises ConfigError.
    """

    inject: Callable[[Injector, Fault], None]
    arguments: Sequence[Argument] = ()
    part: Part | None = None
    check: Callable[[tuple[str, ...]], object] | None = None
