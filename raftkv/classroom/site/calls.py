"""The functions that the page calls in its Web Worker. Arguments and results are JSON."""

import base64
import json
import sys
from collections.abc import Callable
from contextlib import redirect_stderr
from importlib import import_module
from io import BytesIO, StringIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, cast
from zipfile import ZipFile

from raftkv.classroom.exercise import lessons
from raftkv.errors import ConfigError

if TYPE_CHECKING:
    from raftkv.classroom.site.playground import Playground
    from raftkv.lab.rafttest.cluster import CoreMaker

CoreChoice = str | dict[str, Any]
"""A key of ``raftkv.classroom.site.cores.CORES``, or an answer's ``number``, ``twist`` and ``source``."""

MAX_NAME_BYTES = 200
"""A longer name of an uploaded file is cut to its end. A file system refuses names of over 255 bytes."""


def prepare(number: int | None = None) -> None:
    """Import an exercise, or the challenges, while the student reads. Importing takes longer than a check."""
    if number is None:
        import_module("raftkv.classroom.site.repetition")
    else:
        import_module("raftkv.classroom.verdict")
        import_module(lessons()[number].package.__name__)


def attempt(challenge: dict[str, Any], moves: list[str]) -> dict[str, Any]:
    """Make a reader's moves in a challenge, from its start."""
    from raftkv.classroom.site.challenge import Attempt, Challenge

    return Attempt(Challenge(**challenge), moves).result()


def repeat(challenge: dict[str, Any], moves: list[str]) -> dict[str, Any]:
    """Make the same moves on the correct core."""
    from raftkv.classroom.site.challenge import Challenge
    from raftkv.classroom.site.repetition import repetition

    return repetition(Challenge(**challenge), moves)


def click(servers: list[str], unknown: list[str]) -> dict[str, Any]:
    """Click these servers on the front page, and return the result of the last click."""
    from raftkv.classroom.site.front import play_clicks

    return play_clicks(servers, unknown)[-1]


def install_programs(sources: dict[str, str]) -> None:
    """Write the package ``programs``, if it is missing. Part one does without it, so the page brings it."""
    package = Path(__file__).with_name("programs")
    if not package.exists():
        package.mkdir()
        for file, source in sources.items():
            (package / file).write_text(source, encoding="utf-8")
        sys.path_importer_cache.clear()  # invalidate_caches() would import the package email


def install_and_call_programs(sources: dict[str, str], name: str, *arguments: Any) -> Any:
    """Call a function of ``programs.attempts``. Each call brings the sources, since a worker may be new."""
    install_programs(sources)
    from raftkv.classroom.site.programs import attempts

    return attempts.CALLS[name](*arguments)


def check(number: int, source: str, options: dict[str, Any]) -> dict[str, Any]:
    """Check an answer as ``learn check`` does."""
    from raftkv.classroom.verdict import check_source

    return check_source(number, source, **options)


def names_in(answer: str) -> list[str]:
    """Return the names that the check of exercise 0 reads in a typed answer."""
    from raftkv.classroom.exercises import ex00_tape

    return ex00_tape.names_in(answer)


def install(archive: str) -> None:
    """Unpack a library, which is a zip archive in base 64, beside raftkv."""
    with ZipFile(BytesIO(base64.b64decode(archive))) as files:
        files.extractall()
    sys.path_importer_cache.clear()


def unpack(files: list[tuple[str, str]]) -> dict[str, Any]:
    """Read uploaded files, each a name and its contents in base 64, as ``grade`` does.

    Return the ``answers`` by exercise number, and a sentence in ``problems`` for whatever was not used,
    or was read in a code page.
    """
    from raftkv.classroom.grading.uploads import list_uploads
    from raftkv.text.files import warn_once

    warn_once.cache_clear()  # one Python serves all of a page's uploads
    # Without a handler, a warning of the decoder goes to stderr, which the reader does not see.
    with TemporaryDirectory() as directory, redirect_stderr(StringIO()) as warnings:
        for name, data in files:
            short_name = Path(name).name.encode(errors="replace")[-MAX_NAME_BYTES:].decode(errors="ignore")
            Path(directory, short_name).write_bytes(base64.b64decode(data))
        uploads = [one for one in list_uploads(Path(directory)) if not one.is_directory]
    answers: dict[int, str] = {}
    problems = [f"{line.removeprefix('raftkv: ')}." for line in warnings.getvalue().splitlines()]
    for one in uploads:
        if one.problem or one.exercise is None:
            problems.append(
                f"{one.path}: {one.problem or 'it is not named like an answer (ex06_commit.py)'}."
            )
        elif any(other.exercise == one.exercise and other.source != one.source for other in uploads):
            problems.append(f"{one.path}: another file also answers exercise {one.exercise}.")
        else:
            answers[one.exercise] = one.source
    return {"answers": answers, "problems": problems}


class Player:
    """Runs the page's scripts. It keeps the last run, so that a longer script continues it."""

    def __init__(self) -> None:
        self._core: CoreChoice = ""
        self._playground: Playground | None = None

    def play(self, core: CoreChoice, script: list[str], options: dict[str, bool]) -> dict[str, Any]:
        """Run a script, and with the option ``advance`` one more move in which time passes.

        Return the result of ``Playground.update``. Its ``isNew`` is true if the script was run from its first
        move, instead of continuing the last run. The option ``restart`` forces that.
        """
        from raftkv.classroom.site.playground import MAX_MOVES, check_script

        last = self._playground
        extends_last_run = last is not None and script[: len(last.script)] == last.script
        if options.get("restart") or core != self._core or not extends_last_run:
            last = None
        check_script(script, checked=len(last.script) if last else 0)
        playground = last or _playground(core, script[0])
        self._core, self._playground = core, playground
        for move in script[len(playground.script) :]:
            playground.play(move)
        if options.get("advance") and not playground.stopped:
            if len(script) == MAX_MOVES:
                raise ConfigError(f"a run has at most {MAX_MOVES} steps; rewind, or start a new one")
            playground.play(playground.next_move())
        return playground.update() | {"isNew": last is None}


def _playground(core: CoreChoice, first: str) -> Playground:
    """Return a playground whose cluster is made by the command ``first``, such as ``cluster 3``.

    ``core`` is the name of a core, or a student's answer: its exercise's ``number``, its ``twist`` (a variant
    of the exercise, or "") and its ``source``.
    """
    from raftkv.classroom.answer import load
    from raftkv.classroom.card import Card
    from raftkv.classroom.site.cores import CORES, Core
    from raftkv.classroom.site.playground import Playground, core_check
    from raftkv.lab.invariants.twists import TWISTS

    if isinstance(core, str):
        return Playground(CORES[core], first)
    lesson = lessons()[core["number"]].twisted(core["twist"])
    path = Path(f"{lesson.name}.py").resolve()
    rules = core_check(lesson)
    assert rules is not None, "the page offers only exercises on the core"
    path.write_text(core["source"], encoding="utf-8")
    answer = load(path, core["source"])  # each of these two steps returns a Card if it fails
    code = answer if isinstance(answer, Card) else rules.code_of(answer)
    if isinstance(code, Card):
        raise ConfigError(f"your code cannot run ({code.place}): {code.detail}")
    twist_rules = TWISTS[lesson.twist].rules if lesson.twist else ()
    return Playground(Core("my code", cast("CoreMaker", code)), first, path, twist_rules)


CALLS: dict[str, Callable[..., Any]] = {
    "prepare": prepare,
    "check": check,
    "names": names_in,
    "attempt": attempt,
    "repeat": repeat,
    "click": click,
    "programs": install_and_call_programs,
    "install": install,
    "unpack": unpack,
    "play": Player().play,
}


def call(name: str, arguments: str) -> str:
    """Call a function. Return its ``result``, or the ``error`` to show for bad input.

    Only uploads need the decoder, which is large. A call that lacks it asks the page to ``install`` it.
    """
    try:
        return json.dumps({"result": CALLS[name](*json.loads(arguments))})
    except ConfigError as error:
        return json.dumps({"error": str(error)})
    except ModuleNotFoundError as error:
        if error.name != "bs4":
            raise
        return json.dumps({"result": {"lacks_decoder": True}})
