"""Runs a screen with programs while the site is built. The search must break only the wrong program."""

import json
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import Any

from raftkv.classroom.site.chapter import Move, Screen, Task
from raftkv.classroom.site.programs.attempts import Run, attempt, repeat
from raftkv.classroom.site.programs.screen import Programs
from raftkv.classroom.site.programs.search import search
from raftkv.classroom.site.programs.world import CheckFailed, Setup, World
from raftkv.errors import ConfigError

LOADED_LATER = ("task", "film", "steps", "question", "choices")


class _Placed(ConfigError):
    """An error that already has its file and line."""


def challenge_of(screen: Screen) -> dict[str, Any]:
    """Return a screen's challenge as the page passes it to ``attempts``."""
    assert screen.programs is not None, f"{screen.title} has no programs"
    return {
        "setup": screen.programs.setup._asdict(),
        "start": screen.start,
        "repaired": screen.programs.repaired,
    }


def record_programs(screen: Screen, inline: Callable[[str], str]) -> dict[str, Any]:
    """Return a screen's ``steps`` and ``film``, or its ``task``. ``inline`` renders Markdown.

    Raises ConfigError, which names the file and line.
    """
    assert screen.programs is not None, f"{screen.title} has no programs"
    try:
        if screen.task is None:
            return _record_steps(screen, screen.programs, inline)
        return {"task": _record_task(screen, screen.task, screen.programs, inline)}
    except _Placed:  # it already names its file and line
        raise
    except CheckFailed as error:
        raise ConfigError(f"{screen.programs.blocks['check'].place_of(error.line)}: {error}") from error
    except ConfigError as error:
        raise ConfigError(f"{screen.place}: in the screen {screen.title!r}, {error}") from error


def _refuse_failure(world: World, programs: Programs, moves: Sequence[str] = ()) -> None:
    """Raise an error with the chapter's line if a program has ended with an exception after these moves."""
    process = world.failed
    if process is None or process.failure is None:
        return
    role = "program" if world.setup.source == programs.setup.source else "repaired"
    block = programs.blocks[role if process.name in world.editable else "others"]
    line = process.failure.line  # 0 if the call that starts the program has failed
    after = f" after the moves `{'; '.join(moves)}`" if moves else ""
    place = block.place_of(line) if line else programs.place
    raise _Placed(f"{place}: {process.name} stops{after}: {process.failure.text}")


def _play(run: Run, moves: Sequence[str], programs: Programs) -> list[dict[str, Any]]:
    """Make a chapter's moves, and return the buttons that a reader would click for them.

    Raises ConfigError if a move is not possible, or a program ends with an exception.
    """
    clicks = []
    _refuse_failure(run.world, programs)
    for move in moves:
        clicks += [one for one in run.offers() if one["move"] == move]
        try:
            run.play(move)
        except ConfigError as error:
            # A Move is a string that knows its line in the chapter.
            if isinstance(move, Move) and not isinstance(error, CheckFailed):
                raise _Placed(f"{move.place}: {error}") from error
            raise
        _refuse_failure(run.world, programs)
    return clicks


def _started(screen: Screen, programs: Programs) -> Run:
    """Return a run after the screen's start. The moves are tried first, so that an error names its line."""
    with closing(Run(programs.setup)) as trial:
        _play(trial, screen.start, programs)
    return Run(programs.setup, screen.start)


def _record_steps(screen: Screen, programs: Programs, inline: Callable[[str], str]) -> dict[str, Any]:
    steps = []
    with closing(_started(screen, programs)) as run:
        for step in screen.steps:
            _play(run, step.moves, programs)
            steps.append({"caption": inline(step.caption), "end": run.ends[-1]})
        return {"steps": steps, "film": run.film()}


def _record_task(
    screen: Screen, task: Task, programs: Programs, inline: Callable[[str], str]
) -> dict[str, Any]:
    """Record a challenge. Its solution must break the wrong program, and not the repaired one."""
    challenge = challenge_of(screen)
    with closing(_started(screen, programs)) as run:
        if run.world.harm:
            raise ConfigError(f"the goal is reached before the first move: {run.world.harm}")
        clicks = _play(run, task.solution, programs)
        solution = run.result()
    if len(clicks) != len(task.solution):
        raise ConfigError("a solution has only moves that a reader can make; replace `run NAME` by its steps")
    if not solution["harm"]:
        raise ConfigError("the solution does not reach the goal")
    with closing(Run(programs.setup._replace(source=programs.repaired))) as run:
        _play(run, screen.start, programs)  # so that an error in the repair's start names its line
    repetition = repeat(challenge, task.solution)
    if repetition["harm"]:
        raise ConfigError(f"the solution also breaks the repaired program: {repetition['harm']}")
    _check_by_search(programs)
    texts = {"goal": task.goal, "won": task.won, "saved": task.saved, "must": programs.must}
    return {key: inline(text) for key, text in texts.items()} | {
        "hints": [inline(hint) for hint in task.hints],
        "challenge": challenge,
        "start": attempt(challenge, []),
        "solution": solution | {"clicks": clicks},
        "repetition": repetition,
    }


@cache
def _failing_moves(setup: str) -> list[str] | None:
    """Search a setup that is given as JSON. The manual records the chapters twice, and this takes seconds."""
    return search(Setup(*json.loads(setup))).moves


def _check_by_search(programs: Programs) -> None:
    """Raise ConfigError unless the search breaks the wrong program, and fails to break the repaired one."""
    if _failing_moves(json.dumps(programs.setup)) is None:
        raise ConfigError("the search cannot break the program, and would call it repaired; simplify it")
    repaired = programs.setup._replace(source=programs.repaired)
    if (moves := _failing_moves(json.dumps(repaired))) is not None:
        with closing(Run(repaired, moves)) as run:
            _refuse_failure(run.world, programs, moves)
        place = programs.blocks["repaired"].place
        raise _Placed(f"{place}: the moves `{'; '.join(moves)}` break the repaired program: {run.world.harm}")


def split_off(chapters: list[dict[str, Any]]) -> dict[str, Any]:
    """Take what only programs need out of recorded chapters. Return it, with the Python that runs them."""
    recordings = {}
    for chapter in chapters:
        for screen in chapter["screens"]:
            if screen["kind"] == "programs":
                recordings[screen["id"]] = {key: screen.pop(key) for key in LOADED_LATER if key in screen}
    files = sorted(Path(__file__).with_name("programs").glob("*.py"))
    return {
        "screens": recordings,
        "sources": {file.name: file.read_text(encoding="utf-8") for file in files},
    }
