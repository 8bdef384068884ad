"""Test cluster for exercises on the core: bare cores whose network and disks a script controls.

It accepts the commands of ``raftkv.lab.rafttest.script``. Every invariant is checked after every step.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from raftkv.classroom.claims import CLAIMS, NO_EXCEPTION, PROGRESS, Claim, claim_of
from raftkv.classroom.script import Broken
from raftkv.lab.invariants.rules import Observer, RuleViolated, Violation
from raftkv.lab.rafttest.cluster import CoreMaker, Impossible, NotLive, parts_of
from raftkv.lab.rafttest.schedules import Schedule
from raftkv.lab.rafttest.script import Setup
from raftkv.lab.rafttest.shrink import Script

SETTLE = "settle"

ASSERTED = {
    ("core", "follow"): CLAIMS["one_leader_a_term"],
    ("core", "truncate_from"): CLAIMS["committed_stays"],
    ("core", "applied"): CLAIMS["applied_in_order"],
    ("engine", "truncate_from"): CLAIMS["committed_stays"],
    ("cluster", "store"): CLAIMS["writes_fit"],
    ("log", "append"): CLAIMS["log_is_ordered"],
}
"""The invariant that each assertion in the core enforces, by module and function.

These assertions fail before the invariant checker sees the step.
"""


class CoreStage:
    """A cluster of cores built by ``make``. Implements ``raftkv.classroom.script.Stage``."""

    def __init__(
        self,
        make: CoreMaker,
        begin: str,
        *,
        silent: bool = False,
        observer: Callable[[], Observer] = Observer,
    ) -> None:
        """Build the cluster from the command ``cluster ...``. ``silent`` skips the output, for speed."""
        setup = Setup.parse(begin)
        with as_claims():
            self.schedule = Schedule(
                setup.size,
                slow_disks=setup.slow_disks,
                make=make,
                seed=setup.seed,
                parts=parts_of(make),
                silent=silent,
                observer=observer,
            )

    @property
    def lines(self) -> list[str]:
        return self.schedule.lines

    def do(self, command: str) -> None:
        """Run one command of a script. Raises Broken if it violates a property."""
        with as_claims():
            if command != SETTLE:
                self.schedule.do(command)
                return
            try:
                self.schedule.settle()
            finally:
                # Add the servers' state to the output, also if the cluster does not settle.
                self.status()

    def status(self) -> list[str]:
        """Return one status line for each server."""
        return self.schedule.run("status")


@contextmanager
def as_claims() -> Iterator[None]:
    """Convert invariant violations and failed assertions to ``Broken``, which names the violated property."""
    try:
        yield
    except Impossible:  # a command that cannot run now is no failure of the core
        raise
    except RuleViolated as error:
        violation = error.violation
        detail = describe_violation(violation)
        raise Broken(claim_of(violation.rule), detail, node_id=violation.node_id) from None
    except NotLive as error:
        raise Broken(PROGRESS, str(error)) from error
    except AssertionError as error:
        raise Broken(_asserted(error), str(error)) from error


def _asserted(error: AssertionError) -> Claim:
    """Return the property that a failed assertion enforces, judging by where it was raised."""
    trace = error.__traceback__
    assert trace is not None, "a caught exception has a traceback"
    while trace.tb_next is not None:
        trace = trace.tb_next
    code = trace.tb_frame.f_code
    return ASSERTED.get((Path(code.co_filename).stem, code.co_name), NO_EXCEPTION)


def simpler(command: str, script: Script) -> list[str]:
    """Return simpler replacements for a command to try while shrinking, simplest first."""
    verb, *words = command.split()
    match verb, words:
        case "cluster", _:
            size = Setup.parse(command).size
            setups = [Setup(count) for count in range(2, size)]
            has_options = len(words) > 1
            if has_options:
                setups += [Setup(size), Setup(size, slow_disks=True)]
            return [str(setup) for setup in setups]
        case "deliver", []:
            nodes = range(1, min(Setup.parse(script[0]).size, 3) + 1)
            return [f"deliver n{one}->n{other}" for one in nodes for other in nodes if one != other]
        case "deliver" | "drop" | "duplicate", [link, _position]:
            return [f"{verb} {link}"]
        case "crash", [server, _keeping, _count]:
            return [f"crash {server}"]
        case "timeout", [server]:
            return [f"stand {server}"]
        case _:
            return []


def describe_violation(violation: Violation) -> str:
    """Say what a server has done. The course calls member 3 ``n3``."""
    return re.sub(r"\bmember (?=\d+\b)", "n", f"member {violation.node_id}: {violation.detail}")
