"""The check of a student's class: its specifications, then fixed scripts, short ones and random ones.

A specification (``raftkv.classroom.spec``) covers every small state. The scripts cover what takes many steps
or several servers. A failing script is shrunk to a few steps, and the report compares it with the reference
implementation. Subclasses define the commands; ``raftkv.classroom.core_rules`` does so for the Raft core.
"""

import functools
import inspect
import typing
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, NamedTuple

from raftkv.classroom.answer import Answer, CallTracer, described
from raftkv.classroom.blame import field_of
from raftkv.classroom.card import Card, Progress
from raftkv.classroom.claims import (
    CLAIMS,
    CONTRACT,
    LOADS,
    PROGRESS,
    PURE,
    REPEATABLE,
    RETURNS,
    RIGHT_TYPE,
    WRITTEN,
    Claim,
)
from raftkv.classroom.exercise import Effort, Lesson
from raftkv.classroom.explain import card_of
from raftkv.classroom.script import EXPECT, UNEXPECTED, Broken, Failure, Stage, play
from raftkv.classroom.spec import Spec
from raftkv.classroom.spec_check import Outcome, card_for, observe, run_spec, states_of
from raftkv.lab.rafttest.shrink import MAX_TRIES, Script, shrink

if TYPE_CHECKING:
    from pdb import Pdb

SHRINK_TRIES = {RETURNS: 6, PROGRESS: 40}
"""Reduced number of shrinking attempts for the properties whose failing runs are slow."""

LONG_FACTOR = 60
"""``--long`` runs this many times as many random scripts."""

HARM_SEEDS = 12
"""Random scripts that are searched for the harm that a violated specification does in a cluster."""

TRACED_SCRIPTS = 10
"""The number of short scripts that are checked for impure calls. Tracing them all would be too slow."""


class Case(NamedTuple):
    """A fixed test script, the property that it tests, and its stage in an exercise that has stages."""

    claim: Claim
    script: Script
    stage: str = ""


def read_cases(path: Path) -> tuple[Case, ...]:
    """Return the cases of a file; see ``raftkv.classroom`` for its format."""
    return tuple(case for case in _read_blocks(path) if case.script)


def read_properties(path: Path) -> dict[str, Claim]:
    """Return the properties that a cases file declares, by name."""
    return {case.claim.name: case.claim for case in _read_blocks(path)}


def _read_blocks(path: Path) -> Iterator[Case]:
    """Yield the cases of a file, and a ``Case`` without a script for each property that it only declares."""
    known = dict(CLAIMS)
    stage = ""
    for block in path.read_text(encoding="utf-8").strip().split("\n\n"):
        if block.startswith("== "):
            stage = block.removeprefix("== ").strip()
            continue
        lines = block.splitlines()
        script = tuple(line for line in lines if not line.startswith("#"))
        comments = [line[1:].strip() for line in lines if line.startswith("#")]
        if script:  # a case has one comment, which may span several lines
            comments = [" ".join(comments)]
        for comment in comments:
            title, _, sentence = comment.partition(": ")  # "NAME SECTION: sentence", or only "NAME"
            name, _, section = title.partition(" ")
            if sentence:
                known[name] = Claim(name, section, sentence)
            yield Case(known[name], script, stage)


class ScriptCheck(ABC):
    """Check for a class ``name`` that implements the methods ``rules`` of ``base``.

    ``own`` is the reference implementation.
    """

    specs: tuple[Spec, ...] = ()

    stages: Mapping[str, int] = {"": 0}
    """The stages in order, with their points. The random scripts belong to the last one."""

    blames: Mapping[str, str] = {}
    """The method that a property is about, for a report that cannot name a line."""

    compares = True
    """Whether a report shows where the reference differs. That misleads if an answer has many choices."""

    runs = "runs"
    """The name of the scripts in the count of cases."""

    def __init__(
        self, name: str, base: type, rules: Sequence[str], own: Any, cases: Path, *, seeds: int
    ) -> None:
        """Check the student's class ``name``, which implements the methods ``rules`` of ``base``.

        ``own`` is the reference implementation, and ``cases`` the file of fixed scripts. Choose ``seeds``,
        the number of random scripts, so that the check takes about a second.
        """
        self.name = name
        self.base = base
        self.rules = tuple(rules)
        self.own = own
        self.cases = cases
        self.seeds = seeds
        self._declared = tuple(read_properties(cases).values()) if cases.is_file() else ()
        self.properties = CLAIMS | {claim.name: claim for claim in self._declared}

    @abstractmethod
    def stage(self, code: Any, begin: str, *, silent: bool = False) -> Stage:
        """Build the harness for a class from the first command. With ``silent``, output is not needed."""

    @abstractmethod
    def begin(self, seed: int) -> str:
        """Return the first command of a random script."""

    @abstractmethod
    def draw(self, rng: Random, stage: Stage) -> Iterable[str]:
        """Yield the remaining commands of a random script. Each runs before the next is requested."""

    def simpler(self, command: str, script: Script) -> list[str]:
        """Return simpler replacements for a command to try while shrinking, simplest first."""
        return []

    def short_scripts(self) -> Iterable[Script]:
        """Yield every short sequence of commands, shortest first, for a class that has state of its own."""
        return ()

    def all_cases(self) -> tuple[Case, ...]:
        """Return the cases in the order in which they run."""
        return read_cases(self.cases)

    @property
    def claims(self) -> tuple[Claim, ...]:
        """The properties that the cases file declares."""
        return self._declared

    def __call__(self, answer: Answer, effort: Effort) -> Card | None:
        """Check an answer and return its failure report, or None."""
        if isinstance(code := self.code_of(answer), Card):
            return code
        passed = Counter[str]()
        with redirect_stdout(StringIO()):  # the student's prints appear in the report instead
            for stage in self.stages:
                card = self._check_specs(stage, code, answer.path, effort, passed)
                if card is None:
                    card = self._check_scripts(stage, code, answer.path, effort, passed)
                if card is not None:
                    return card._replace(progress=self.progress(effort, passed))
        return None

    def progress(self, effort: Effort, passed: Mapping[str, int] | None = None) -> tuple[Progress, ...]:
        """Return how many cases have passed, of how many, for each stage of the exercise.

        Without stages, each specified method has a count, and the scripts share one that is named ``runs``.
        ``passed`` has the numbers by those names. If it is None, all cases have passed.
        """
        totals = Counter({stage: 0 for stage in self.stages if stage})  # this fixes their order
        for spec in self.specs:
            totals[spec.stage or spec.method] += len(states_of(spec))
        totals.update(case.stage or self.runs for case in self.all_cases())
        short_scripts = sum(1 for _ in self.short_scripts())
        totals[self._last_stage or self.runs] += short_scripts + len(self._seeds(effort))
        counts = totals if passed is None else passed
        return tuple(
            Progress(name, counts.get(name, 0), total, ran=name in counts) for name, total in totals.items()
        )

    def code_of(self, answer: Answer) -> type | Card:
        """Return the answer's class with return-type checks added, or a report if the class is missing."""
        found = getattr(answer.module, self.name, None)
        if not isinstance(found, type) or not issubclass(found, self.base):
            return Card(LOADS, f"there is no class {self.name}({self.base.__name__}).", answer.path.name)
        return _with_type_checks(found, self.base, self.rules)

    def debug(self, answer: Answer, card: Card, step: int) -> str:
        """Stop pdb in the student's methods at a report's ``step`` (from 1), or for 0 in its state."""
        code: type = getattr(answer.module, self.name)
        debugger = _debugger([getattr(code, rule) for rule in self.rules], answer.path)
        try:
            if step == 0:
                worst = _worst(self._outcomes(self.specs, answer))
                spec, state = worst.spec, worst.state
                assert state is not None, "the report has a state"
                seen = _run_in(debugger, observe, spec, code, state)
                mismatch = spec.mismatch(state, seen)
                return f"{mismatch.claim} is violated: {mismatch}" if mismatch else "no failure in this state"
            stage = self.stage(code, card.steps[0].command)
            for earlier in card.steps[1 : step - 1]:
                if not earlier.command.startswith(EXPECT):
                    stage.do(earlier.command)
            _run_in(debugger, stage.do, card.steps[step - 1].command)
        except _DebuggerQuit:
            return "you quit the debugger, so nothing was checked"
        except Broken as error:
            return f"{error.claim.name} is violated: {error}"
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001 (student code can raise anything, even SystemExit)
            return described(error)
        return "no failure up to this step"

    def _outcomes(self, specs: Iterable[Spec], answer: Answer) -> list[Outcome]:
        code = self.code_of(answer)
        assert isinstance(code, type), "the answer has the class, since it has a report about a state"
        with redirect_stdout(StringIO()):
            return [run_spec(spec, code, answer.path, self.properties) for spec in specs]

    @property
    def _last_stage(self) -> str:
        return list(self.stages)[-1]

    def _seeds(self, effort: Effort) -> range:
        count = self.seeds * LONG_FACTOR if effort.long else self.seeds
        return range(effort.seed, effort.seed + count)

    def _announced_seeds(self, effort: Effort) -> Iterator[int]:
        """Yield the seeds of the random scripts, and show the progress before each."""
        seeds = self._seeds(effort)
        for done, seed in enumerate(seeds):
            effort.show_progress(f"{done:,} of {len(seeds):,} random runs passed")
            yield seed

    def _check_specs(
        self, stage: str, code: type, path: Path, effort: Effort, passed: Counter[str]
    ) -> Card | None:
        """Run a stage's specifications. Return the report of a failure, or None.

        ``passed`` counts the states that pass. If possible, the report also has a run that shows the harm.
        """
        outcomes = []
        for spec in self.specs:
            if spec.stage != stage:
                continue
            outcome = run_spec(spec, code, path, self.properties, counts=effort.explain)
            outcomes.append(outcome)
            passed[stage or spec.method] += outcome.passed
            if outcome.failure is None:
                continue
            if outcome.failure.claim == WRITTEN and not stage:  # the other methods may be written already
                continue
            # Other failures do not end the loop, so that the report can count the states that pass.
            if outcome.failure.claim in (RETURNS, WRITTEN) or not effort.explain:
                break
        if not any(outcome.failure for outcome in outcomes):
            return None
        card = card_for(_worst(outcomes), code, path)
        # A breach of the interface, unlike one of Raft's rules, needs no run to show its harm.
        if card.claim.section == CONTRACT or not effort.explain:
            return card
        harm = self._harm(card.claim, code, path)
        if harm is None:
            return card
        return card._replace(steps=harm.steps, origin=harm.origin, harm=harm._replace(steps=()))

    def _harm(self, claim: Claim, code: type, path: Path) -> Card | None:
        """Search the fixed scripts, and then random ones, for the harm of an answer that violates ``claim``.

        Return the report of the first failing run. Return None if there is none, or if that run shows only a
        breach of the interface (``CONTRACT``) or is a random one that only lacks progress.
        """
        make = functools.partial(self.stage, code)
        cases = sorted(self.all_cases(), key=lambda case: case.claim != claim)  # its own cases first
        for case in cases:
            if (failure := play(make, case.script, path)) is None:
                continue
            if failure.claim.section == CONTRACT:
                return None
            if failure.claim == UNEXPECTED:  # an ``expect`` line of the script has failed
                if case.claim != claim:
                    continue  # the case is about another property
                failure = failure._replace(claim=claim)
            return self._report(failure, code, path, f"found by the case {case.claim.name}")
        for seed in range(HARM_SEEDS):
            if (failure := self.play_seed(code, seed, path)) is not None:
                if failure.claim.section == CONTRACT or failure.claim == PROGRESS:  # too long to read
                    return None
                return self._shrunk(failure, code, path, f"found with seed {seed}")
        return None

    def _check_scripts(
        self, stage: str, code: type, path: Path, effort: Effort, passed: Counter[str]
    ) -> Card | None:
        """Run a stage's fixed scripts, and in the last stage also the short and the random ones.

        Return the report of a failure, or None. ``passed`` counts the scripts that pass, by stage.
        """
        name = stage or self.runs
        passed.setdefault(name, 0)  # the stage has been reached, even if no case passes
        for case in (one for one in self.all_cases() if one.stage == stage):
            failure = self._run_script(case.script, code, path, check_purity=not self.specs)
            if failure is not None:
                return self._report(
                    self.named(failure, case), code, path, f"found by the case {case.claim.name}"
                )
            passed[name] += 1
        if stage != self._last_stage:
            return None
        first_failure: Failure | None = None
        for number, script in enumerate(self.short_scripts()):
            failure = self._run_script(script, code, path, check_purity=number < TRACED_SCRIPTS)
            if failure is None:
                passed[name] += 1
                continue
            # Only the first failure is reported. The loop goes on so that the report can count the passes.
            first_failure = first_failure or failure
            if failure.claim.section == CONTRACT or not effort.explain:
                break
        if first_failure is not None:
            return self._shrunk(first_failure, code, path, "found among all short runs")
        for seed in self._announced_seeds(effort):
            if (card := self._check_seed(seed, code, path)) is not None:
                return card
            passed[name] += 1
        return None

    def _check_seed(self, seed: int, code: Any, path: Path) -> Card | None:
        failure = self.play_seed(code, seed, path)
        if failure is None:
            return None
        return self._shrunk(failure, code, path, f"found with seed {seed}")._replace(seed=seed)

    def named(self, failure: Failure, case: Case) -> Failure:
        """Put a case's failure under the case's property, unless the violated one is declared too."""
        if failure.claim.section == CONTRACT or failure.claim in self._declared:
            return failure
        return failure._replace(claim=case.claim, field=field_of(failure.claim.name))

    def play_seed(self, code: Any, seed: int, path: Path) -> Failure | None:
        """Run a random script without output, and return its failure or None."""
        silent = functools.partial(self.stage, code, silent=True)
        rng = Random(seed)
        return play(silent, (self.begin(seed),), path, draw=lambda stage: self.draw(rng, stage))

    def _run_script(self, script: Script, code: type, path: Path, *, check_purity: bool) -> Failure | None:
        """Run a script. If ``check_purity``, also look for impure calls, which is several times slower."""
        if not check_purity:
            return play(functools.partial(self.stage, code), script, path)
        watch = CallTracer(path, strict=True)
        with watch:
            failure = play(functools.partial(self.stage, code), script, path, watch=watch)
        if watch.impure:
            return Failure(
                PURE, f"{watch.impure}.", watch.impure_place, failure.script if failure else script
            )
        return failure

    def _shrunk(self, failure: Failure, code: type, path: Path, origin: str) -> Card:
        """Shrink a failing script while it violates the same property, and return its report."""
        if failure.claim in (PURE, WRITTEN):
            return self._report(failure, code, path, origin)
        silent = functools.partial(self.stage, code, silent=True)

        def fails(script: Script) -> Script | None:
            again = play(silent, script, path)
            return again.script if again is not None and again.claim == failure.claim else None

        if fails(failure.script) is None:
            return Card(REPEATABLE, f"{failure.claim.name} was violated, but not when the run was repeated.")
        short = shrink(failure.script, fails, self.simpler, SHRINK_TRIES.get(failure.claim, MAX_TRIES))
        again = play(silent, short, path)
        assert again is not None, "the shrunk script still fails"
        if len(short) < len(failure.script):
            origin += f"; {len(failure.script)} steps shrunk to {len(short)}"
        return self._report(again, code, path, origin)

    def _report(self, failure: Failure, code: type, path: Path, origin: str) -> Card:
        """Replay a failure beside the reference, and return its report. ``origin`` says how it was found."""
        if failure.claim == WRITTEN:
            return Card(WRITTEN, failure.detail, failure.place)
        yours = functools.partial(self.stage, code)
        reference = functools.partial(self.stage, self.own) if self.compares else yours
        card = card_of(failure, yours, reference, path, origin)
        method = self.blames.get(card.claim.name)
        if method is None or card.line is not None:
            return card
        return card._replace(place=f"{path.name} {method}" if hasattr(code, method) else path.name)


class Parts:
    """The check of an exercise with several classes, each of which has a check of its own."""

    def __init__(self, *checks: ScriptCheck) -> None:
        self._checks = checks
        self.claims = tuple(claim for check in checks for claim in check.claims)

    def __call__(self, answer: Answer, effort: Effort) -> Card | None:
        """Return the first failure report. One about a method that is not written yet comes last."""
        cards: dict[ScriptCheck, Card | None] = {}
        for check in self._checks:
            card = check(answer, effort)
            cards[check] = card
            if card is not None and card.claim != WRITTEN:
                break
        failures = [card for card in cards.values() if card is not None]
        if not failures:
            return None

        progress: list[Progress] = []
        for check in self._checks:
            if check not in cards:  # it has not run
                progress += check.progress(effort, passed={})
            elif (card := cards[check]) is not None:
                progress += card.progress
            else:
                progress += check.progress(effort)
        mistakes = [card for card in failures if card.claim != WRITTEN]
        reported = mistakes[0] if mistakes else failures[0]
        return reported._replace(progress=tuple(progress))

    def debug(self, answer: Answer, card: Card, step: int) -> str:
        """Debug a step with the check that produced the report."""
        if step == 0:  # the report is about a state, which comes from a specification
            check = next(one for one in self._checks if one.specs)
        else:  # the scripts of each check begin with a verb of their own
            verb = card.steps[0].command.split()[0]
            check = next(one for one in self._checks if one.begin(0).split()[0] == verb)
        return check.debug(answer, card, step)


class _DebuggerQuit(Exception):
    """The student has quit pdb before the call returned."""


def _run_in(debugger: Pdb, function: Callable[..., Any], *arguments: object) -> Any:
    """Call a function in the debugger, and return its result. Raises _DebuggerQuit."""
    results = []  # ``runcall`` returns None after a quit, which the function may return too
    debugger.runcall(lambda: results.append(function(*arguments)))
    if not results:
        raise _DebuggerQuit
    return results[0]


def _debugger(methods: Iterable[Callable[..., Any]], path: Path) -> Pdb:
    """Return a debugger that stops at the first statement of each of a student's methods."""
    from pdb import Pdb  # slow to import, and needed only here

    debugger = Pdb()
    debugger.rcLines.append("continue")  # run to the first breakpoint
    for method in methods:
        code = method.__code__
        body_lines = (line for _start, _end, line in code.co_lines() if line and line > code.co_firstlineno)
        debugger.set_break(str(path), min(body_lines, default=code.co_firstlineno))
    return debugger


def _worst(outcomes: Iterable[Outcome]) -> Outcome:
    """Return the first failure. One about a method that is not written yet comes last."""
    unwritten = []
    for outcome in outcomes:
        if outcome.failure is None:
            continue
        if outcome.failure.claim != WRITTEN:
            return outcome
        unwritten.append(outcome)
    return unwritten[0]


def _with_type_checks(code: type, base: type, rules: Sequence[str]) -> type:
    """Return a subclass whose methods check their results against the return types in ``base``."""
    return type(code.__name__, (code,), {rule: _checked(code, base, rule) for rule in rules})


def _checked(code: type, base: type, name: str) -> Callable[..., Any]:
    """Wrap the student's method ``name``, so that it raises Broken unless it returns the type in ``base``."""
    rule = getattr(code, name)
    descriptor = inspect.getattr_static(code, name)
    binds = hasattr(descriptor, "__get__")  # bind it as Python would: it may be a static method, for example
    return_type = typing.get_type_hints(getattr(base, name))["return"]  # students may omit annotations

    body = getattr(inspect.unwrap(rule), "__code__", None)
    place = f"{Path(body.co_filename).name}:{body.co_firstlineno} {name}" if body else ""

    @functools.wraps(rule)
    def call(self: object, /, *arguments: Any, **keywords: Any) -> Any:
        bound = descriptor.__get__(self, type(self)) if binds else descriptor
        try:
            result = bound(*arguments, **keywords)
        except TypeError as error:
            if error.__traceback__ and error.__traceback__.tb_next:  # the method has begun to run
                raise
            raise Broken(LOADS, f"{error}; keep the parameters that the stub gives {name}", place) from None
        if return_type is not type(None) and not isinstance(result, return_type):
            detail = f"{name} returned {result!r}, but must return {return_type.__name__}"
            raise Broken(RIGHT_TYPE, detail, place)
        return result

    return call


def checks_of(lesson: Lesson) -> dict[str, ScriptCheck]:
    """Return the script-based checks of an exercise, by their names in its package."""
    checks = {name: value for name, value in vars(lesson.package).items() if isinstance(value, ScriptCheck)}
    if lesson.twist:
        return {lesson.twist: checks[lesson.twist]}
    return {name: check for name, check in checks.items() if name not in lesson.exercise.twists}


def all_passed(lesson: Lesson, effort: Effort) -> tuple[Progress, ...]:
    """Return the count of cases for a right answer. It is empty for an exercise without cases."""
    return tuple(one for check in checks_of(lesson).values() for one in check.progress(effort))
