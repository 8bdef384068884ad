"""The stage of exercises on the core: a few bare cores under a network and disks that are moved by hand.

The commands are those of ``raftkv.lab.rafttest.script``, and ``settle``: all faults end, and the members have to
elect a leader and go on. After every step all rules of ``raftkv.lab.invariants.rules`` are checked.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from raftkv.classroom.claims import CLAIMS, NO_EXCEPTION, PROGRESS, Claim, claim_of
from raftkv.classroom.script import Broken
from raftkv.lab.ddmin import Script
from raftkv.lab.invariants.rules import Observer, RuleViolated
from raftkv.lab.rafttest.group import CoreMaker, Impossible, parts_of
from raftkv.lab.rafttest.schedules import Schedule

SETTLE = "settle"

ASSERTED = {
    ("core", "follow"): CLAIMS["one_leader_a_term"],
    ("core", "truncate_from"): CLAIMS["committed_stays"],
    ("core", "applied"): CLAIMS["applied_in_order"],
    ("log", "truncate_from"): CLAIMS["log_is_ordered"],
    ("log", "append"): CLAIMS["log_is_ordered"],
}
"""What an assertion in the core itself stands for, by module and function: it is quicker than the rules."""


class CoreStage:
    """A cluster of cores that ``make`` builds; see ``raftkv.classroom.script.Stage``."""

    def __init__(
        self,
        make: CoreMaker,
        begin: str,
        *,
        silent: bool = False,
        observer: Callable[[], Observer] = Observer,
    ) -> None:
        """Begin with the command ``cluster ...``. ``silent``: nothing is told, which is quicker."""
        words = begin.split()
        with as_claims():
            self.schedule = Schedule(
                int(words[1]),
                slow_disks="slow" in words,
                make=make,
                seed=int(words[words.index("chance") + 1]) if "chance" in words else None,
                parts=parts_of(make),
                silent=silent,
                observer=observer,
            )

    @property
    def lines(self) -> list[str]:
        """See ``Stage``."""
        return self.schedule.story.lines

    def do(self, command: str) -> None:
        """See ``Stage``."""
        with as_claims():
            if command != SETTLE:
                self.schedule.do(command)
                return
            try:
                self.schedule.settle()
            finally:
                self.status()

    def status(self) -> list[str]:
        """See ``Stage``: a line a member."""
        return self.schedule.story.run("status")


@contextmanager
def as_claims() -> Iterator[None]:
    """Make claims of broken rules and of assertions."""
    try:
        yield
    except Impossible:
        raise
    except RuleViolated as error:
        violation = error.violation
        detail = f"n{violation.node_id}: {violation.detail}"
        raise Broken(claim_of(violation.rule), detail) from None
    except AssertionError as error:
        raise Broken(_asserted(error), str(error)) from error


def _asserted(error: AssertionError) -> Claim:
    """Return what an assertion stands for, by where it was made."""
    trace = error.__traceback__
    assert trace is not None, "an error that was caught has a traceback"
    while trace.tb_next is not None:
        trace = trace.tb_next
    code = trace.tb_frame.f_code
    if (found := ASSERTED.get((Path(code.co_filename).stem, code.co_name))) is not None:
        return found
    return PROGRESS if f"{Path('raftkv', 'stories')}" in code.co_filename else NO_EXCEPTION


def simpler(command: str, script: Script) -> list[str]:
    """Return commands that may do as well as one of a script, the simplest first."""
    verb, *words = command.split()
    match verb, len(words):
        case "cluster", _:
            size, *options = words
            plain = f"cluster {size}"
            fewer = [f"cluster {count}" for count in range(2, int(size))]
            return [*fewer, plain, f"{plain} slow disks"] if options else fewer
        case "deliver", 0:
            nodes = range(1, min(int(script[0].split()[1]), 3) + 1)
            return [f"deliver n{one}->n{other}" for one in nodes for other in nodes if one != other]
        case "deliver" | "drop" | "duplicate", 2:
            return [f"{verb} {words[0]}"]
        case "crash", 3:
            return [f"crash {words[0]}"]
        case "timeout", 1:
            return [f"stand {words[0]}"]
        case _:
            return []
