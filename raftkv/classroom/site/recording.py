"""Runs the chapters' scripts while the site is built, so that the page can show them without Python.

Only a reader's own moves in a challenge need Python. A script that does not work fails the build.
"""

from collections.abc import Sequence
from itertools import product
from typing import Any

from markdown_it import MarkdownIt

from raftkv.classroom.exercise import Lesson
from raftkv.classroom.site.challenge import MAX_MOVES, TOOLBAR, Attempt, Challenge
from raftkv.classroom.site.chapter import Chapter, Move, Screen, Task, unknown_words
from raftkv.classroom.site.cores import CORES
from raftkv.classroom.site.front import SERVERS, FrontCluster, play_clicks
from raftkv.classroom.site.playground import Playground
from raftkv.classroom.site.program_recording import record_programs
from raftkv.classroom.site.repetition import repetition
from raftkv.classroom.site.scene import BadMove, Scene
from raftkv.classroom.site.selftest import record_test
from raftkv.errors import ConfigError

MARKDOWN = MarkdownIt("commonmark", {"html": False}).enable("table")

RECORDED_CLICKS = 3
"""The clicks on the front page that need no Python. A restart after them needs none either."""


def record_chapters(chapters: Sequence[Chapter]) -> list[dict[str, Any]]:
    """Return the chapters for the page, with their texts as HTML. Raises ConfigError."""
    return [
        {
            "name": chapter.name,
            "title": chapter.title,
            "summary": MARKDOWN.renderInline(chapter.summary),
            "minutes": chapter.minutes,
            "exercises": chapter.exercises,
            "scenarios": chapter.scenarios,
            "screens": [
                _record_screen(one, unknown_words(chapters, one)) | {"id": f"{chapter.name}/{one.address}"}
                for one in chapter.screens
            ],
        }
        for chapter in chapters
    ]


def challenge_of(screen: Screen, unknown: Sequence[str]) -> Challenge:
    """Return a screen's challenge, without its texts."""
    task = screen.task
    assert task is not None, f"{screen.title} has no challenge"
    return Challenge(screen.core, screen.start, task.correct_start, task.check, task.allowed, unknown)


def _record_screen(screen: Screen, unknown: list[str]) -> dict[str, Any]:
    """Return a screen for the page: its texts, and the recordings that its kind of screen needs."""
    inline = MARKDOWN.renderInline
    recorded: dict[str, Any] = {
        "kind": screen.kind,
        "address": screen.address,
        "title": screen.title,
        "rule": inline(screen.rule),
        "exercises": screen.exercises,
        "text": MARKDOWN.render(screen.text),
        "notes": [{"title": inline(one.title), "text": MARKDOWN.render(one.text)} for one in screen.notes],
        "isOptional": screen.is_optional,
        "unknown": unknown,
        "definitions": {word: inline(text) for word, text in screen.definitions.items()},
        "flaw": CORES[screen.core].title if CORES[screen.core].correct and not screen.test else "",
        "question": inline(screen.question),
        "choices": [
            {"text": inline(one.text), "reply": inline(one.reply), "isRight": one.is_right}
            for one in screen.choices
        ],
    }
    if screen.programs is not None:
        return recorded | record_programs(screen, inline)
    try:
        if screen.kind == "page":
            return recorded
        if screen.test:
            recorded |= {"isTest": True, "review": inline(screen.review)}
            return recorded | _record_test(screen, unknown, recorded["choices"])
        if screen.task is None:
            return recorded | _record_steps(screen, unknown)
        return recorded | {"task": _record_task(screen.task, challenge_of(screen, unknown))}
    except ConfigError as error:
        move = error.move if isinstance(error, BadMove) else None
        place = move.place if isinstance(move, Move) else screen.place
        raise ConfigError(f"{place}: in the screen {screen.title!r}, {error}") from error


def _record_steps(screen: Screen, unknown: list[str]) -> dict[str, Any]:
    """Play a screen's steps. Return all frames (``film``), and each step's caption and last frame."""
    scene = Scene(screen.core, screen.start, unknown)
    steps = []
    for step in screen.steps:
        for move in step.moves:
            scene.require(move)
        steps.append({"caption": MARKDOWN.renderInline(step.caption), "end": len(scene.shots) - 1})
    return {"steps": steps, "film": scene.film()}


def _record_test(screen: Screen, unknown: list[str], choices: list[dict[str, Any]]) -> dict[str, Any]:
    """Add to each of a self-test's ``choices`` the run that shows whether it is right.

    Return the recording for the question itself: only the first frame, with which every run begins.
    ``unknown`` are the terms that the reader has not learned yet, which captions avoid.
    """
    runs = record_test(screen, unknown)
    for choice, run in zip(choices, runs, strict=True):
        steps = [step | {"caption": MARKDOWN.renderInline(step["caption"])} for step in run["steps"]]
        choice["run"] = run | {"steps": steps}
    film = runs[0]["film"]
    return {"steps": [], "film": film | {"frames": film["frames"][:1]}}


def _record_task(task: Task, challenge: Challenge) -> dict[str, Any]:
    """Record a challenge. Its solution must reach the goal on the flawed core, and not on the correct one.

    The goal is to cause harm: ``harm`` is None as long as the goal is not reached.
    """
    solution = Attempt(challenge)
    clicks = []
    for move in task.solution:
        offers = {offer.move: offer for offer in solution.offers() if offer.is_possible}
        if move not in offers:
            raise BadMove(move, f"the solution's move `{move}` is not among these: {'; '.join(offers)}")
        clicks.append({"target": offers[move].target, "label": offers[move].label})
        solution.play(move)
    if solution.harm is None:
        raise ConfigError("the solution does not reach the goal")
    repeated = repetition(challenge, task.solution)  # the same moves on the correct core
    if repeated["harm"] is not None:
        raise ConfigError("the solution also reaches the goal on the correct core")
    texts = {"goal": task.goal, "won": task.won, "saved": task.saved}
    return {key: MARKDOWN.renderInline(text) for key, text in texts.items()} | {
        "hints": [MARKDOWN.renderInline(hint) for hint in task.hints],
        "challenge": challenge._asdict(),
        "start": Attempt(challenge).result(),
        "solution": solution.result() | {"clicks": clicks},
        "repetition": repeated,
    }


def record_demonstration(chapters: Sequence[Chapter]) -> dict[str, Any]:
    """Record the front page's cluster. ``clicks`` has each click's result, by the servers clicked so far."""
    # The picture avoids every term that a chapter defines.
    unknown = sorted({word for one in chapters for screen in one.screens for word in screen.definitions})
    clicks = {}
    for servers in product(SERVERS, repeat=RECORDED_CLICKS + 1):
        ends_with_restart = servers.count(servers[-1]) % 2 == 0
        if ends_with_restart:
            for count, result in enumerate(play_clicks(servers, unknown), 1):
                clicks[",".join(servers[:count])] = result
    return {"film": FrontCluster(unknown).opening, "unknown": unknown, "clicks": clicks}


def record_first_attempts(chapters: Sequence[Chapter]) -> dict[str, dict[str, Any]]:
    """Record likely attempts at a challenge on the course's first screen, which opens while Python loads.

    They are each first move, and the solution with up to one more press of a button. A key has the moves.
    """
    screen = chapters[0].screens[0]
    if screen.task is None or screen.programs:
        return {}
    challenge = challenge_of(screen, unknown_words(chapters, screen))
    offers = [offer for offer in Attempt(challenge).offers() if offer.is_possible]
    solution = screen.task.solution
    runs = [solution, *([offer.move] for offer in offers)]
    for offer, turn in product(offers, range(len(solution))):
        if offer.target == TOOLBAR:
            runs.append([*solution[:turn], offer.move, *solution[turn:]])
    beginnings = {tuple(run[:count]) for run in runs for count in range(1, min(len(run), MAX_MOVES) + 1)}
    return {",".join(moves): Attempt(challenge, moves).result() for moves in sorted(beginnings)}


def record_trace(lesson: Lesson) -> dict[str, Any] | None:
    """Return the run and the questions of an exercise that is answered without code, or else None.

    The exercise's ``run.txt`` has the run's commands, and as comments the lines of the trace that no command
    prints. Its stub has one line ``name = ...  # question`` for each of its ``QUESTIONS``.
    """
    script = lesson.folder / "run.txt"
    if not script.exists():
        return None
    # The first line sets up the cluster. From there, frame n shows the state after n commands.
    first, *commands = script.read_text(encoding="utf-8").splitlines()
    playground = Playground(CORES["raftkv"], first.removeprefix("quietly "))
    positions: list[int] = []  # for each line of the trace, the frame that shows it
    for command in commands:
        if command.startswith("#"):  # shown with the next command's frame
            positions.append(len(playground.script))
        else:
            playground.play(command)
            positions += [len(playground.script) - 1] * len(playground.output)
    lines = zip(lesson.package.TRACE, positions, strict=True)
    return {
        "film": playground.update(),
        "lines": [{"text": text, "position": position} for text, position in lines],
        "questions": _questions(lesson),
    }


def _questions(lesson: Lesson) -> list[dict[str, Any]]:
    """Return an exercise's questions. The text of each is the comment on its line of the stub."""
    stub = lesson.stub.read_text(encoding="utf-8")
    questions = []
    for question in lesson.package.QUESTIONS:
        name = question.claim.name
        assignment = next(line for line in stub.splitlines() if line.startswith(f"{name} ="))
        _, _, text = assignment.partition("# ")
        questions.append({"name": name, "text": text[0].upper() + text[1:], "choices": list(question.look)})
    return questions
