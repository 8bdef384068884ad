"""Runs a function that may crash or hang the interpreter, and reports where it did.

The function runs in a forked child, or in a new Python on a system without ``fork``. A child that crashes, or
is stuck inside one C function such as ``sum(iter(int, 1))``, dumps its stack and dies.

A browser has no processes. There the function runs in this interpreter, and the page has to end a Web Worker
that does not answer.
"""

import faulthandler
import os
import pickle
import re
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO, Any, NoReturn

from raftkv.platform import python

STUCK_SECONDS = 1.0
"""CPU time without a thread switch after which a forked child is killed as stuck in a C function."""

STUCK_WALL_SECONDS = 5.0
"""The same for a spawned child, which can measure only wall-clock time."""

_FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.M)
"""One frame of a ``faulthandler`` dump, which lists the innermost frame first."""

_TIMEOUT = b"Timeout ("
"""The start of the dump that ``faulthandler.dump_traceback_later`` writes."""

_SPAWNED = f"import sys; from {__name__} import _spawned_main; _spawned_main(sys.argv[1])"

_dump: IO[bytes] | None = None
"""In a child, the file for its stack."""


class Died(Exception):
    """The child ended without a result. ``how`` names the signal or exit, and is "" if it was stuck.

    ``frames`` is its stack, outermost first. Characters outside ASCII in the file names are escaped.
    """

    def __init__(self, how: str, dump: bytes) -> None:
        super().__init__(how or "stuck")
        self.how = how
        found = _FRAME.findall(dump.decode(errors="replace").replace("\r\n", "\n"))
        self.frames = [
            traceback.FrameSummary(file, int(line), name, lookup_line=False)
            for file, line, name in found[::-1]
        ]


def run[T](function: Callable[[], T]) -> T:
    """Return the function's result, or raise its exception or ``Died``. Its stdin is empty.

    The function and its result must be picklable.
    """
    if sys.platform == "emscripten":
        return function()
    sys.stdout.flush()
    pickled = _fork(function) if hasattr(os, "fork") else _spawn(function)
    result, error = pickle.loads(pickled)  # noqa: S301
    if error is not None:
        raise error
    return result  # type: ignore[no-any-return]


def is_isolated() -> bool:
    """Return whether this process is a child of ``run``."""
    return _dump is not None


def abandon() -> None:
    """End this process as stuck. On Windows, this returns unless ``run`` started the process."""
    if sys.platform == "emscripten":
        os._exit(1)
    elif hasattr(signal, "setitimer"):
        signal.raise_signal(signal.SIGPROF)
    elif _dump is not None:
        os.write(_dump.fileno(), _TIMEOUT + b")\n")
        faulthandler.dump_traceback(_dump)
        sys.stdout.flush()
        os._exit(1)


def _fork(function: Callable[[], object]) -> bytes:
    with TemporaryFile() as result, TemporaryFile() as dump:
        if (child := os.fork()) == 0:
            try:
                os.setpgid(0, 0)  # Ctrl-C goes to the parent, which forwards it
                os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # input() fails instead of blocking
                signal.signal(signal.SIGINT, signal.default_int_handler)
                _child_main(function, result, dump)
            finally:
                os._exit(0)  # never return into the parent's code
        try:
            _, status = os.waitpid(child, 0)
        except KeyboardInterrupt:
            os.kill(child, signal.SIGINT)  # not SIGKILL: it may have a cluster to stop, and exits soon
            os.waitpid(child, 0)
            raise
        return _collect(os.waitstatus_to_exitcode(status), result, dump)


def _spawn(function: Callable[[], object]) -> bytes:
    with TemporaryDirectory(prefix="raftkv-", ignore_cleanup_errors=True) as name:
        directory = Path(name)
        (directory / "function").write_bytes(pickle.dumps(function))
        command = python.command("-c", _SPAWNED, name)
        environment = python.environment(os.environ)
        environment["PYTHONIOENCODING"] = f"{sys.stdout.encoding or 'utf-8'}:backslashreplace"
        with (directory / "result").open("w+b") as result, (directory / "dump").open("w+b") as dump:
            # Ctrl-C reaches the child too, because it shares the console.
            status = subprocess.call(command, stdin=subprocess.DEVNULL, env=environment)  # noqa: S603
            return _collect(status, result, dump)


def _collect(status: int, result: IO[bytes], dump: IO[bytes]) -> bytes:
    result.seek(0)
    if data := result.read():
        return data
    dump.seek(0)
    stack = dump.read()
    if stack.startswith(_TIMEOUT) or (status < 0 and -status == getattr(signal, "SIGPROF", None)):
        raise Died("", stack)
    if status < 0:
        raise Died(signal.strsignal(-status) or "a signal", stack)
    fault = re.search(rb"(?:Windows fatal exception|Fatal Python error): (.*\S)", stack)
    raise Died(fault[1].decode(errors="replace") if fault else "an exit", stack)


def _spawned_main(name: str) -> NoReturn:
    directory = Path(name)
    call = (directory / "function").read_bytes()
    try:
        # The files are never closed, because ``_postpone_kill`` uses one of them until the process ends.
        result = (directory / "result").open("r+b")
        dump = (directory / "dump").open("r+b")
        _child_main(lambda: pickle.loads(call)(), result, dump)  # noqa: S301, PLW0108 (it may raise)
    finally:
        os._exit(0)  # without waiting for threads that the function has left


def _child_main(function: Callable[[], object], result: IO[bytes], dump: IO[bytes]) -> None:
    global _dump  # noqa: PLW0603
    _dump = dump
    faulthandler.enable(dump)
    if hasattr(signal, "setitimer"):
        faulthandler.register(signal.SIGPROF, dump, chain=True)
    _restart_kill_timer(dump)  # the function may get stuck before the thread has had its first turn
    threading.Thread(target=_postpone_kill, args=(dump,), daemon=True).start()
    outcome: tuple[Any, Exception | None]
    try:
        outcome = function(), None
    except Exception as error:  # noqa: BLE001 (the parent raises it)
        error.add_note("".join(traceback.format_exception(error)))
        outcome = None, error
    result.write(pickle.dumps(outcome))
    result.flush()
    sys.stdout.flush()


def _postpone_kill(dump: IO[bytes]) -> None:
    """Keep restarting the kill timer. It fires only if this thread stops being scheduled."""
    while True:
        time.sleep(STUCK_SECONDS / 8)
        _restart_kill_timer(dump)


def _restart_kill_timer(dump: IO[bytes]) -> None:
    if hasattr(signal, "setitimer"):
        signal.setitimer(signal.ITIMER_PROF, STUCK_SECONDS)
    else:
        faulthandler.dump_traceback_later(STUCK_WALL_SECONDS, exit=True, file=dump)


@contextmanager
def forked(work: Callable[[], object]) -> Iterator[None]:
    """Run ``work`` in a fork of this process, which is killed at the end of the block. Unix only."""
    if (child := os.fork()) == 0:
        exit_process = os._exit  # ``work`` may replace it
        try:
            work()
        finally:
            exit_process(1)
    try:
        yield
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
