"""Judges rules that are locked up: ``raftkv grade`` plays here, and the rules look at it over there.

What they get to see are the steps of each run, and not which core made them. Runs in which the same happens
are shown once, and in an order of chance, sound cores among those with a bug: so a rule can only go by what
happens in the run before it.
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
"""Sent in one message."""


class Run(NamedTuple):
    """A script that was played. ``failure``: what it showed without the rules; ``key``: of what they see."""

    failure: Failure | None
    key: bytes


class Films:
    """Keeps what there is to see in runs, and has the rules look at it when all is played."""

    def __init__(self, submission: Submission) -> None:
        self._submission = submission
        self._films: dict[bytes, list[bytes]] = {}
        self._said: dict[bytes, Failure | None] = {}
        self.length = 0
        """Notes in all runs so far."""

    def play(
        self,
        script: Script,
        *,
        silent: bool = False,
        told: Told = lambda command, lines: None,
        draw: Callable[[Stage], Iterable[str]] = lambda stage: (),
    ) -> Run:
        """Play a script; nobody looks yet."""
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
        """Have the rules look at all."""
        keys = list(self._films)
        Random(self._submission.seed).shuffle(keys)
        self._said = {key: self._look(self._films[key]) for key in keys}

    def _look(self, film: list[bytes]) -> Failure | None:
        for part in film:
            try:
                self._submission.ask("look", part)
            except Broken as error:
                if error.claim.section == CONTRACT and error.claim not in (NO_EXCEPTION, WRITTEN):
                    raise  # it is not the rules that speak
                return Failure(error.claim, f"{error}.", error.place, ())
        return None

    def said(self, run: Run) -> Failure | None:
        """Return what the rules say of a run."""
        return self._said[run.key]

    def failure(self, run: Run) -> Failure | None:
        """Return what rules say of a run, or else what it showed by itself."""
        return self._said[run.key] or run.failure


def examine(submission: Submission) -> Found | None:
    """Return what is wrong with rules and scenarios, or None."""
    rules, text = submission.ask("what")
    scenarios = scenarios_in(submission.file, submission.source, text)
    if not rules or not scenarios:
        return Found(Failure(WRITTEN, "there is no rule, or no scenario in SCENARIOS.", submission.file, ()))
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
    """Play the rest, have all of it looked at, and return what is wrong; ``own``: with raftkv's own core."""
    hidden, places = chosen(seed), [one.place for one in scenarios]
    alarms = [_Sound(run, place) for run, place in zip(own, places, strict=True)]
    alarms += [_Sound(_drawn(films, number), "") for number in range(SOUND_RUNS.seeds)]  # as in each check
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
    """Play scenarios with a bug until one shows it by itself."""
    runs = list[Run]()
    with installed(bug):
        for one in scenarios:
            runs.append(films.play(one.script))
            if runs[-1].failure is not None:
                break
    return runs


class _Sound(NamedTuple):
    """A run of a sound core, and where its scenario is. ``core``: how it differs from raftkv's own."""

    run: Run
    place: str
    seed: int | None = None
    core: str = ""


def _drawn(films: Films, seed: int) -> Run:
    """Play a random script with a sound core."""
    rng = Random(seed)
    return films.play((SOUND_RUNS.begin(seed),), silent=True, draw=lambda stage: SOUND_RUNS.draw(rng, stage))


def _with(patch: Mutant, films: Films, scripts: Iterable[Script]) -> list[Run]:
    """Play scripts with another core."""
    with installed(patch):
        return [films.play(script) for script in scripts]


def _false_alarm(films: Films, one: _Sound) -> Found | None:
    """Return what is found wrong in a sound core; another one than raftkv's may do as it likes."""
    failure = films.said(one.run) if one.core else films.failure(one.run)
    if failure is None:
        return None
    if failure.claim.section != CONTRACT:
        detail = false_alarm_detail(failure, one.core)
        failure = Failure(NO_FALSE_ALARM, detail, failure.place or one.place, ())
    return Found(failure, one.seed)
