"""Parses a student's scenarios, and runs them on raftkv's cores under the student's invariants."""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, ClassVar, NamedTuple

from raftkv.classroom.card import Card, CardStep, Line
from raftkv.classroom.claims import CONTRACT, NO_EXCEPTION, Claim
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercise import Effort
from raftkv.classroom.exercises.ex13_tester.boxed import SECTION, place_of_rule
from raftkv.classroom.explain import with_cause
from raftkv.classroom.script import EXPECT, UNEXPECTED, Failure, Stage, play
from raftkv.lab.invariants.rules import Observer, Rule
from raftkv.lab.rafttest import schedules
from raftkv.lab.rafttest.cluster import CoreMaker, Impossible
from raftkv.lab.rafttest.shrink import Script
from raftkv.raft import make_core

NO_FALSE_ALARM = Claim(
    "no_false_alarm", "tester", "Your invariants and scenarios report no failure on a correct core."
)
READABLE = Claim("readable", "tester", "Every command of a scenario is valid and possible at its position.")

DETECTS = {
    claim.name: claim
    for claim in (
        Claim("finds_elections", "tester", "Every election bug is detected: terms, votes and majorities."),
        Claim(
            "finds_logs", "tester", "Every replication bug is detected: conflicts, lost and late messages."
        ),
        Claim("finds_commits", "tester", "Every bug in committing and applying entries is detected."),
        Claim(
            "finds_disks", "tester", "Every durability bug is detected; these need a crash or a slow disk."
        ),
        Claim("finds_reads", "tester", "Every bug in linearizable reads is detected."),
        Claim("finds_others", "tester", "At least half of the hidden bugs are detected."),
    )
}

MAX_SHOWN_CHARACTERS = 60
"""Characters of a title or command that a report shows. The rest is truncated."""

TOO_LARGE = re.compile(r"(?<!chance )(?<!\d)\d{4}|cluster \d\d|.{201}")
"""Matches commands that would take too long: huge counts, ten or more servers, or very long lines."""


class Scenario(NamedTuple):
    """A titled list of commands. ``place`` is its location in the student's file."""

    title: str
    script: Script
    place: str


def scenarios_in(file: str, source: str, text: object) -> list[Scenario]:
    """Parse ``SCENARIOS``: blocks separated by blank lines, each with a ``#`` title and commands."""
    if not isinstance(text, str):
        return []
    line_numbers: dict[str, int] = {}  # where each line first occurs in the file
    for number, line in enumerate(source.splitlines(), 1):
        line_numbers.setdefault(line, number)
    found = []
    for block in filter(None, re.split(r"\n\s*\n", text.strip())):
        title, *commands = block.splitlines()
        name = title.removeprefix("#").strip()[:MAX_SHOWN_CHARACTERS]
        script = tuple(commands) or ("nothing",)  # an invalid command, so that the empty scenario is reported
        found.append(Scenario(name, script, place=f"{file}:{line_numbers.get(title, 1)} SCENARIOS"))
    return found


class ScenarioStage(CoreStage):
    """A cluster of raftkv's cores, possibly patched, that is checked by a custom observer."""

    make: ClassVar[CoreMaker] = staticmethod(make_core)

    def __init__(self, observer: Callable[[], Observer], begin: str, *, silent: bool = False) -> None:
        reject_too_large(begin)
        super().__init__(self.make, begin, silent=silent, observer=observer)

    def do(self, command: str) -> None:
        reject_too_large(command)
        super().do(command)


def reject_too_large(command: str) -> None:
    """Raise Impossible for a command that would take too long."""
    if TOO_LARGE.search(command):
        raise Impossible(f"{command:.40} is too large")


def checked_by(rules: Sequence[Rule], *, silent: bool = False) -> Callable[[str], ScenarioStage]:
    """Return a factory for clusters that are checked against ``rules``."""
    return partial(ScenarioStage, partial(Observer, rules), silent=silent)


def fails(rules: Sequence[Rule], scenario: Scenario, answer: Path) -> bool:
    """Return whether a scenario detects a failure."""
    return play(checked_by(rules), scenario.script, answer) is not None


def false_alarm(rules: Sequence[Rule], scenario: Scenario, answer: Path) -> Card | None:
    """Run a scenario on the correct core. Return a report if it is invalid or raises a false alarm."""
    impossible: list[str] = []
    failure = play(
        checked_by(rules), scenario.script, answer, on_command=partial(note_impossible, impossible)
    )
    if (invalid := invalid_scenario(scenario, impossible, failure)) is not None:
        return invalid
    if failure is None:
        return None
    return false_alarm_report(
        failure, rules, answer, f"found by your scenario {scenario.title!r}", scenario.place
    )


def note_impossible(impossible: list[str], command: str, lines: list[str]) -> None:
    """Add a command to ``impossible`` if its output says that it was skipped."""
    if lines == ["not possible now"]:
        impossible.append(command)


def invalid_scenario(scenario: Scenario, impossible: Sequence[str], failure: Failure | None) -> Card | None:
    """Return a report if a command of the scenario cannot run on the correct core.

    ``impossible`` lists the commands that the run had to skip. ``SECTION`` marks the student's invariants,
    and a failure has a ``place`` if it arose in the student's file.
    """
    if impossible:
        detail = f"{impossible[0][:MAX_SHOWN_CHARACTERS]!r} is not possible at that point ({scenario.title})."
        return Card(READABLE, detail, scenario.place)
    if failure is None:
        return None
    if failure.claim == UNEXPECTED or failure.claim.section == SECTION or failure.place:
        return None  # an ``expect`` or the student's own code failed, which is a false alarm
    command = failure.script[-1][:MAX_SHOWN_CHARACTERS]
    ending = "." if failure.claim == NO_EXCEPTION else f": {failure.detail}"
    detail = f"{command!r} cannot be carried out ({scenario.title}){ending}"
    return Card(READABLE, detail, scenario.place)


def without_expectations(scenario: Scenario) -> Script:
    """Return the script without its ``expect`` lines, which other correct cores need not satisfy."""
    return tuple(command for command in scenario.script if not command.startswith(EXPECT))


def false_alarm_report(
    failure: Failure, rules: Sequence[Rule], answer: Path, origin: str, place: str = ""
) -> Card:
    """Build the report for a false alarm."""
    steps: list[CardStep] = []

    def on_command(command: str, lines: list[str]) -> None:
        steps.append(CardStep(command, tuple(map(Line, lines))))

    play(checked_by(rules), failure.script, answer, on_command=on_command)
    # If the student's code itself failed, as with an exception, report that and no false alarm.
    if failure.claim.section == CONTRACT:
        return Card(failure.claim, failure.detail, failure.place, with_cause(steps, failure), origin)
    place = next((place_of_rule(one, answer.name) for one in rules if one.name == failure.claim.name), place)
    return Card(NO_FALSE_ALARM, false_alarm_detail(failure), place, tuple(steps), origin)


def false_alarm_detail(failure: Failure, other: str = "") -> str:
    """Describe a false alarm. ``other`` says how the correct core differs from raftkv's."""
    correct = f"this core is correct ({other})" if other else "this core is correct"
    if failure.claim.section == SECTION:  # one of the student's invariants
        return f"{correct}, but {failure.claim.name} reports: {failure.detail}"
    return f"{correct}. {failure.detail}"


RARE_RUNS = (
    # A voter is added and starts late; until then the last committed entry is on only half of the disks.
    (
        *("cluster 3", "stand n1", "stabilize", "partition n1 n2 | n3", "propose n1 a", "stabilize"),
        *("change n1 add-voter n4", "heal", "tick n1 1", "stabilize", "start n4", "tick n1 1", "stabilize"),
    ),
    # An acknowledgement of an earlier term leaves after a new leader has replaced the entry in memory.
    (
        *("cluster 5 slow disks", "stand n1", "stabilize", "propose n1 a", "deliver n1->n3", "drop n1"),
        *("stand n2", "persist n2", "deliver n2->n4", "deliver n2->n5", "persist n4", "persist n5"),
        *("deliver n4->n2", "deliver n5->n2", "deliver n2->n3 all", "persist n3 1", "stabilize"),
    ),
)
"""Correct runs that random schedules rarely reach. They take the place of the last seeds of each check."""


class CorrectRuns(CoreRules):
    """Random schedules on a correct core, where no invariant may fail. ``code`` is the list of invariants."""

    def __init__(self) -> None:
        # The weights of the random actions: the usual ones but two, and ``stand`` (start an election).
        kinds = {
            kind: weight
            for kind, weight in schedules.WEIGHTS.items()
            if kind not in (schedules.depose_unseen, schedules.pause_or_wake)
        }
        super().__init__(
            # There is no student's class here, and no file of cases.
            base=object,
            rules=(),
            cases=Path(),
            kinds=schedules.weighted({**kinds, schedules.stand: 4}),
            seeds=40,
        )

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> ScenarioStage:
        return checked_by(code, silent=silent)(begin)

    def begin(self, seed: int) -> str:
        script = self._rare_run(seed)
        return f"{script[0]} chance {seed}" if script else super().begin(seed)

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        assert isinstance(stage, ScenarioStage), "see stage()"
        seed = int(stage.schedule.commands[0].split()[-1])  # from "cluster 3 chance SEED"
        script = self._rare_run(seed)
        return iter(script[1:]) if script else super().draw(rng, stage)

    def _rare_run(self, seed: int) -> Script:
        """Return the rare run that takes the place of a seed's random schedule, or () if there is none."""
        position = self.seeds - 1 - seed % self.seeds  # counted from the last seed of a check
        return RARE_RUNS[position] if position < len(RARE_RUNS) else ()

    def _report(self, failure: Failure, code: Any, path: Path, origin: str) -> Card:
        return false_alarm_report(failure, code, path, origin)

    def false_alarm(self, rules: Sequence[Rule], answer: Path, effort: Effort) -> Card | None:
        """Return the report for the first false alarm, or None."""
        cards = (self._check_seed(seed, rules, answer) for seed in self._announced_seeds(effort))
        return next((card for card in cards if card is not None), None)


CORRECT_RUNS = CorrectRuns()

random_false_alarm = CORRECT_RUNS.false_alarm
"""The package imports only this: ``checks_of`` would take ``CORRECT_RUNS`` for a check of a class."""
