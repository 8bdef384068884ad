"""Grades exercise 13. The grader runs the scenarios, and the sandboxed invariants check the recordings.

The invariants see the steps of each run, but not which core produced them. Identical runs are sent once, and
runs of correct and buggy cores are shuffled together. An invariant can therefore decide only from the run
that it is checking.
"""

from collections.abc import Callable, Iterable
from functools import partial
from hashlib import sha256
from itertools import chain
from pathlib import Path
from random import Random
from typing import NamedTuple

from raftkv.classroom.claims import CONTRACT, NO_EXCEPTION, WRITTEN
from raftkv.classroom.exercise import Submission
from raftkv.classroom.exercises.ex13_tester.bugs import BUGS
from raftkv.classroom.exercises.ex13_tester.hidden import chosen
from raftkv.classroom.exercises.ex13_tester.recording import MOST_NOTES, Note, Recorder
from raftkv.classroom.exercises.ex13_tester.survivors import hidden_survivors, known_survivors
from raftkv.classroom.exercises.ex13_tester.trial import (
    NO_FALSE_ALARM,
    READABLE,
    SOUND_RUNS,
    Scenario,
    Trial,
    false_alarm_detail,
    note_impossible,
    scenarios_in,
    unreadable,
    without_expectations,
)
from raftkv.classroom.grading.values import LENGTH_BYTES, framed
from raftkv.classroom.script import Broken, Failure, Found, Stage, Told, play
from raftkv.lab.ddmin import Script
from raftkv.lab.mutants.mutant import Mutant, installed

NOTES_AT_ONCE = 100
"""Number of observations sent to the sandbox in one message."""


class Run(NamedTuple):
    """A finished run. ``failure`` was found without the invariants; ``key`` is its recording's hash."""

    failure: Failure | None
    key: bytes


class Films:
    """Records runs, and has the sandboxed invariants check them all at the end."""

    def __init__(self, submission: Submission) -> None:
        self._submission = submission
        self._films: dict[bytes, list[bytes]] = {}
        self._said: dict[bytes, Failure | None] = {}
        self.length = 0
        """Total number of observations in all runs so far."""

    def play(
        self,
        script: Script,
        *,
        silent: bool = False,
        told: Told = lambda command, lines: None,
        draw: Callable[[Stage], Iterable[str]] = lambda stage: (),
    ) -> Run:
        """Run a script and store its recording."""
        notes: list[Note] = []
        make = partial(Trial, partial(Recorder, notes), silent=silent)
        failure = play(make, script, Path(self._submission.file), told=told, draw=draw)
        parts = [tuple(notes[first : first + NOTES_AT_ONCE]) for first in range(0, len(notes), NOTES_AT_ONCE)]
        film = [framed(part)[LENGTH_BYTES:] for part in parts]
        key = sha256(b"".join(film)).digest()
        self._films[key] = film
        self.length += len(notes)
        return Run(failure, key)

    def show(self) -> None:
        """Have the invariants check every recording, in random order."""
        keys = list(self._films)
        Random(self._submission.seed).shuffle(keys)
        self._said = {key: self._look(self._films[key]) for key in keys}

    def _look(self, film: list[bytes]) -> Failure | None:
        for part in film:
            try:
                self._submission.ask("look", part)
            except Broken as error:
                if error.claim.section == CONTRACT and error.claim not in (NO_EXCEPTION, WRITTEN):
                    raise  # a sandbox or protocol failure, not a violated invariant
                return Failure(error.claim, f"{error}.", error.place, ())
        return None

    def said(self, run: Run) -> Failure | None:
        """Return the violation that the student's invariants reported for a run, or None."""
        return self._said[run.key]

    def failure(self, run: Run) -> Failure | None:
        """Return the reported violation, or else the failure that the run had without the invariants."""
        return self._said[run.key] or run.failure


def examine(submission: Submission) -> Found | None:
    """Grade a submission's invariants and scenarios. Return the first failure, or None."""
    rules, text = submission.ask("what")
    scenarios = scenarios_in(submission.file, submission.source, text)
    if not rules or not scenarios:
        return Found(
            Failure(
                WRITTEN,
                "the file needs at least one @rule and one scenario in SCENARIOS.",
                submission.file,
                (),
            )
        )
    films, own = Films(submission), list[Run]()
    for one in scenarios:
        impossible: list[str] = []
        own.append(films.play(one.script, told=partial(note_impossible, impossible)))
        if (card := unreadable(one, impossible, own[-1].failure)) is not None:
            return Found(Failure(card.claim, card.detail, card.place, ()))
        if films.length > MOST_NOTES:
            return Found(Failure(READABLE, "the scenarios are too long.", one.place, ()))
    return _judge(submission.seed, scenarios, films, own)


def _judge(seed: int, scenarios: list[Scenario], films: Films, own: list[Run]) -> Found | None:
    """Record the remaining runs, check them all, and return the first failure.

    ``own`` holds the runs of the scenarios on raftkv's unmodified core.
    """
    hidden, places = chosen(seed), [one.place for one in scenarios]
    alarms = [_Sound(run, place) for run, place in zip(own, places, strict=True)]
    alarms += [_Sound(_drawn(films, number), "") for number in range(SOUND_RUNS.seeds)]  # as in `learn check`
    alarms += [_Sound(_drawn(films, number), "", number) for number in range(seed, seed + SOUND_RUNS.seeds)]
    for core in hidden.cores:
        runs = _with(core, films, map(without_expectations, scenarios))
        alarms += [_Sound(run, place, seed, core.text) for run, place in zip(runs, places, strict=True)]
    bugs = [*chain.from_iterable(BUGS.values()), *hidden.bugs]
    sick = {bug: _until_found(bug, films, scenarios) for bug in bugs}
    films.show()

    def is_found(bug: Mutant) -> bool:
        return any(films.failure(run) is not None for run in sick[bug])

    for one in alarms:
        if (found := _false_alarm(films, one)) is not None:
            return found
    if (card := known_survivors(is_found, places[-1])) is not None:
        return Found(Failure(card.claim, card.detail, card.place, ()))
    if (card := hidden_survivors(is_found, hidden.bugs, places[-1])) is not None:
        return Found(Failure(card.claim, card.detail, card.place, ()), seed)
    return None


def _until_found(bug: Mutant, films: Films, scenarios: list[Scenario]) -> list[Run]:
    """Run the scenarios on a buggy core, until one fails even without the invariants."""
    runs = list[Run]()
    with installed(bug):
        for one in scenarios:
            runs.append(films.play(one.script))
            if runs[-1].failure is not None:
                break
    return runs


class _Sound(NamedTuple):
    """A run of a correct core, and its scenario's location. ``core`` says how it differs from raftkv's."""

    run: Run
    place: str
    seed: int | None = None
    core: str = ""


def _drawn(films: Films, seed: int) -> Run:
    """Record a random schedule on a correct core."""
    rng = Random(seed)
    return films.play((SOUND_RUNS.begin(seed),), silent=True, draw=lambda stage: SOUND_RUNS.draw(rng, stage))


def _with(patch: Mutant, films: Films, scripts: Iterable[Script]) -> list[Run]:
    """Record scripts on a patched core."""
    with installed(patch):
        return [films.play(script) for script in scripts]


def _false_alarm(films: Films, one: _Sound) -> Found | None:
    """Return a false alarm on a correct core, or None. ``expect`` is enforced only on raftkv's own core."""
    failure = films.said(one.run) if one.core else films.failure(one.run)
    if failure is None:
        return None
    if failure.claim.section != CONTRACT:
        detail = false_alarm_detail(failure, one.core)
        failure = Failure(NO_FALSE_ALARM, detail, failure.place or one.place, ())
    return Found(failure, one.seed)
