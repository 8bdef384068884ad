"""Checks a student's file in a child process, so that even a crash or a hang produces a report.

``no_endless_call`` interrupts calls that loop or block in Python code. A loop inside a single C function,
such as ``sum(iter(int, 1))``, never runs signal handlers, and some mistakes crash the interpreter. In those
cases the child dumps its stack and dies, and the parent builds the report from the dump.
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

from raftkv.classroom.answer import ENDLESS, KILL_SIGNAL, line_of, load
from raftkv.classroom.card import Card
from raftkv.classroom.claims import NO_EXCEPTION, RETURNS
from raftkv.classroom.exercise import Effort, Lesson
from raftkv.classroom.script import no_breakpoint

STUCK_SECONDS = 1.0
"""CPU time without a thread switch after which the child is killed as stuck in a C function."""

FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.M)
"""One frame of a ``faulthandler`` dump, which lists the innermost frame first."""


def verdict(file: Path, lesson: Lesson, effort: Effort) -> Card | None:
    """Check an answer and return its failure report, or None.

    The result is deterministic, so callers recompute it instead of storing it.
    """
    path = file.resolve()

    def check() -> Card | None:
        importlib.import_module("pdb")  # import it first, so that its set_trace is disabled too
        with no_breakpoint():
            answer = load(path)
            if isinstance(answer, Card):
                return answer
            if (card := lesson.exercise.check(answer, effort)) is None or not card.steps:
                return card
            from raftkv.classroom.drawing import with_logs  # a slow import that only a failure needs

            return with_logs(lesson, answer, card)

    with TemporaryFile() as result, TemporaryFile() as dump:
        status = _run(check, result, dump)
        result.seek(0)
        if data := result.read():
            card, error = pickle.loads(data)  # noqa: S301 (our own process wrote it)
            if error is not None:
                raise error
            return card  # type: ignore[no-any-return]
        dump.seek(0)
        return _crash_report(status, dump.read().decode(errors="replace"), path)


def _run(check: Callable[[], Card | None], result: IO[bytes], dump: IO[bytes]) -> int:
    """Run a check in a forked child and return the child's wait status."""
    sys.stdout.flush()
    child = os.fork()
    if child == 0:
        _child_main(check, result, dump)
    try:
        return os.waitpid(child, 0)[1]
    except KeyboardInterrupt:
        os.kill(child, signal.SIGINT)  # not SIGKILL: it may have a cluster to stop, and exits soon
        os.waitpid(child, 0)
        raise


def _child_main(check: Callable[[], Card | None], result: IO[bytes], dump: IO[bytes]) -> NoReturn:
    try:
        os.setpgid(0, 0)  # Ctrl-C goes to the parent, which forwards it
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # input() fails instead of blocking
        signal.signal(signal.SIGINT, signal.default_int_handler)
        faulthandler.enable(dump)
        faulthandler.register(KILL_SIGNAL, dump, chain=True)
        threading.Thread(target=_postpone_kill, daemon=True).start()
        result.write(pickle.dumps(_outcome(check)))
        result.flush()
        sys.stdout.flush()
    finally:
        os._exit(0)  # never return into the parent's code


def _outcome(check: Callable[[], Card | None]) -> tuple[Card | None, Exception | None]:
    try:
        return check(), None
    except Exception as error:  # noqa: BLE001 (the parent raises it)
        error.add_note("".join(traceback.format_exception(error)))
        return None, error


def _postpone_kill() -> None:
    """Keep restarting the kill timer. It fires only if this thread stops being scheduled."""
    while True:
        signal.setitimer(signal.ITIMER_PROF, STUCK_SECONDS)
        time.sleep(STUCK_SECONDS / 8)


def _crash_report(status: int, dump: str, path: Path) -> Card:
    """Build the report for a child that died without a result."""
    found: list[Any] = FRAME.findall(dump)
    frames = [
        traceback.FrameSummary(str(path), int(line), name)
        for file, line, name in reversed(found)
        if _is_answer_file(file, path)
    ]
    place = line_of(frames, path) or path.name
    if os.WIFSIGNALED(status) and os.WTERMSIG(status) == KILL_SIGNAL:
        return Card(RETURNS, f"{ENDLESS}.", place)
    how = signal.strsignal(os.WTERMSIG(status)) if os.WIFSIGNALED(status) else "an exit"
    return Card(NO_EXCEPTION, f"it terminated the Python process ({how}).", place)


def _is_answer_file(file: str, path: Path) -> bool:
    """Return whether a frame belongs to the student's file.

    Only the file name is compared, because ``faulthandler`` escapes non-ASCII directory names.
    """
    return file.rpartition("/")[2] == path.name
