"""The check for a complete core: test cases, and random schedules of every action that it supports."""

from copy import copy
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.claims import LOADS, PROGRESS
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercises.ex14_cluster.engine import Server
from raftkv.classroom.exercises.ex14_cluster.spec import BLAMES, METHODS, STAGES, is_unwritten, specs
from raftkv.classroom.exercises.ex14_cluster.stage import WholeCoreStage
from raftkv.classroom.script import UNEXPECTED, Failure
from raftkv.classroom.script_check import Case
from raftkv.lab.cores.adapter import CONTRACT_PAGE, NEEDS_PARTS, accepted_options, missing_methods
from raftkv.lab.rafttest import schedules
from raftkv.lab.rafttest.shrink import Script
from raftkv.raft import Part

STALLS = {"never stop sending": "comes_to_rest", "flood": "comes_to_rest", "no leader": "time_outs_differ"}
"""The property behind a lack of progress in a core that meets its specifications, by words of the report."""


class WholeCore(CoreRules):
    """The check for any class ``MyRaft`` that implements ``raftkv.raft.Consensus``, with any base class."""

    declares_parts = True
    compares = False
    stages = STAGES
    blames = BLAMES

    def __init__(self, twist: str = "") -> None:
        kinds = schedules.weighted(
            {
                schedules.deliver: 36,
                schedules.deliver_round: 6,
                schedules.deliver_later_one: 6,
                schedules.duplicate: 4,
                schedules.drop: 4,
                schedules.shorten: 4,
                schedules.persist: 14,
                schedules.propose: 10,
                schedules.read: 4,
                schedules.timeout: 8,
                schedules.tick: 4,
                schedules.crash_or_restart: 3,
                schedules.restart_at_once: 3,
                schedules.partition_or_heal: 2,
            }
        )
        cases = Path(__file__).with_name("cases.txt")
        # The student writes the whole class, so no base class or methods are prescribed.
        super().__init__(
            base=object, rules=(), cases=cases, specs=specs(twist), kinds=kinds, length=100, seeds=60
        )
        self.own = Server  # the reference implementation

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> CoreStage:
        return WholeCoreStage(code, begin, silent=silent)

    def code_of(self, answer: Answer) -> type | Card:
        """Return a subclass of the student's class that is ready for testing, or a failure report.

        The subclass passes on only those options that the student's ``__init__`` accepts. Methods that are
        still the stub's do nothing in it, and are listed in ``unwritten``.
        """
        code: Any = getattr(answer.module, self.name, None)
        if not isinstance(code, type):
            return Card(LOADS, f"there is no class {self.name}.", answer.path.name)
        if problem := _missing(code):
            return Card(LOADS, f"{self.name} {problem}; {CONTRACT_PAGE}.", answer.path.name)
        base: Any = code
        defaults = accepted_options(
            code, rng=None, election_ticks=0, emit=None, snapshot=None, lease_reads=False
        )

        def init(core: Any, *disk: Any, **options: Any) -> None:
            base.__init__(core, *disk, **{name: options.get(name, value) for name, value in defaults.items()})

        unwritten = [
            name for names in METHODS.values() for name in names if is_unwritten(getattr(code, name, None))
        ]
        idle = dict.fromkeys(unwritten, lambda *arguments: None)  # so that the earlier stages can pass
        return type(code.__name__, (code,), {"__init__": init, "unwritten": unwritten, **idle})

    def named(self, failure: Failure, case: Case) -> Failure:
        """Name a case's failure after what went wrong. Only a failed ``expect`` is about the case's property.

        Any method of a whole core may be wrong, so a case often fails for a reason that it does not test.
        """
        if failure.claim == UNEXPECTED:
            return failure._replace(claim=case.claim)
        for symptom, name in STALLS.items():
            if failure.claim == PROGRESS and symptom in failure.detail:
                return failure._replace(claim=self.properties[name])
        return failure

    def simpler(self, command: str, script: Script) -> list[str]:
        """See ``ScriptCheck``. The seed is kept, because equal timeouts would split every vote."""
        _, chance, seed = command.partition(" chance ")
        return [one + chance + seed for one in super().simpler(command, script)]

    def debug(self, answer: Answer, card: Card, step: int) -> str:
        """Debug a step with a breakpoint in every method that the student wrote."""
        written = vars(answer.module.MyRaft).items()
        # The base class sets breakpoints in ``rules``, so run it on a copy that lists these methods.
        check = copy(self)
        check.rules = tuple(name for name, value in written if isinstance(value, FunctionType))
        module = ModuleType(answer.module.__name__)
        setattr(module, self.name, self.code_of(answer))
        return super(WholeCore, check).debug(answer._replace(module=module), card, step)


def _missing(code: type) -> str:
    """Describe which part of the contract a class lacks, or return ""."""
    parts = getattr(code, "parts", None)
    if not isinstance(parts, frozenset | set | tuple | list) or not all(isinstance(p, Part) for p in parts):
        return NEEDS_PARTS
    return missing_methods(code, parts)
