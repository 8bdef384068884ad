"""Checks a student's file in a process of its own, so that there is a card whatever the file does.

``no_endless_call`` ends calls that run or wait in Python. What computes inside one function of C for ever, as
``sum(iter(int, 1))`` does, hears of no signal, and some mistakes end the interpreter itself. Then the process
leaves a note of where it was, and dies; the one that waits for it makes a card of the note.
"""

import faulthandler
import importlib
import os
import pickle
import re
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any, NoReturn

from raftkv.classroom.answer import ENDLESS, LOST, line_of, load
from raftkv.classroom.card import Card
from raftkv.classroom.claims import NO_EXCEPTION, RETURNS
from raftkv.classroom.exercise import Effort, Lesson
from raftkv.classroom.script import no_breakpoint

STUCK_SECONDS = 1.0
"""Of computing, in which no other thread of Python had a turn: a function of C that does not end."""

FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.M)
"""A line of what ``faulthandler`` writes, the innermost call first."""


def verdict(file: Path, lesson: Lesson, effort: Effort) -> Card | None:
    """Return what is wrong with an answer, or None: the same each time, so that nothing has to be kept."""
    path = file.resolve()

    def check() -> Card | None:
        importlib.import_module("pdb")  # before the answer does, so that its set_trace is refused too
        with no_breakpoint():
            answer = load(path)
            return answer if isinstance(answer, Card) else lesson.exercise.check(answer, effort)

    with TemporaryFile() as result, TemporaryFile() as note:
        status = _run(check, result, note)
        result.seek(0)
        if data := result.read():
            card, error = pickle.loads(data)  # noqa: S301 (our own process wrote it)
            if error is not None:
                raise error
            return card  # type: ignore[no-any-return]
        note.seek(0)
        return _lost(status, note.read().decode(errors="replace"), path)


def _run(check: Callable[[], Card | None], result: IO[bytes], note: IO[bytes]) -> int:
    """Run a check in a copy of this process, and return how that ended."""
    sys.stdout.flush()
    child = os.fork()
    if child == 0:
        _be_checked(check, result, note)
    try:
        return os.waitpid(child, 0)[1]
    except KeyboardInterrupt:
        os.kill(child, signal.SIGINT)  # it may have a cluster to stop, and ends soon whatever it does
        os.waitpid(child, 0)
        raise


def _be_checked(check: Callable[[], Card | None], result: IO[bytes], note: IO[bytes]) -> NoReturn:
    try:
        os.setpgid(0, 0)  # Ctrl-C goes to the parent, which tells us
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # who asks for input gets an error at once
        signal.signal(signal.SIGINT, signal.default_int_handler)
        faulthandler.enable(note)
        faulthandler.register(LOST, note, chain=True)
        threading.Thread(target=_put_off, daemon=True).start()
        result.write(pickle.dumps(_outcome(check)))
        result.flush()
        sys.stdout.flush()
    finally:
        os._exit(0)  # the rest of the program is the parent's


def _outcome(check: Callable[[], Card | None]) -> tuple[Card | None, Exception | None]:
    try:
        return check(), None
    except Exception as error:  # noqa: BLE001 (the parent raises it)
        error.add_note("".join(traceback.format_exception(error)))
        return None, error


def _put_off() -> None:
    """Put off the signal that ends this process, again and again, for as long as Python gives us a turn."""
    while True:
        signal.setitimer(signal.ITIMER_PROF, STUCK_SECONDS)
        time.sleep(STUCK_SECONDS / 8)


def _lost(status: int, note: str, path: Path) -> Card:
    """Return the card of a process that ended without a verdict."""
    found: list[Any] = FRAME.findall(note)
    frames = [
        traceback.FrameSummary(str(path), int(line), name)
        for file, line, name in reversed(found)
        if _is(file, path)
    ]
    place = line_of(frames, path) or path.name
    if os.WIFSIGNALED(status) and os.WTERMSIG(status) == LOST:
        return Card(RETURNS, f"{ENDLESS}.", place)
    how = signal.strsignal(os.WTERMSIG(status)) if os.WIFSIGNALED(status) else "an exit"
    return Card(NO_EXCEPTION, f"it ended all of Python ({how}).", place)


def _is(file: str, path: Path) -> bool:
    """Tell whether a frame is of the student's file. Its folder is not compared: the note has only ASCII."""
    return file.rpartition("/")[2] == path.name
