"""The trusted side of the sandbox: starts the worker, reads its responses and enforces timeouts.

The worker may send malformed data, too much data or nothing. In every case it is killed when the ``with``
block ends, and it cannot have started another process.
"""

import os
import selectors
import socket
import subprocess
from contextlib import ExitStack, suppress
from functools import cached_property
from pathlib import Path
from typing import Any, NoReturn

from raftkv.classroom.answer import MAX_LOAD_SECONDS
from raftkv.classroom.grading.codec import LENGTH_BYTES, MAX_MESSAGE_BYTES, framed
from raftkv.classroom.grading.imports import is_module_name
from raftkv.classroom.grading.package import ROOT
from raftkv.classroom.grading.remote import (
    MALFORMED,
    MAX_TEXT_CHARACTERS,
    STOPPED,
    Handles,
    decode_response,
    value_of,
)
from raftkv.classroom.grading.sandbox import MEMORY_BYTES
from raftkv.classroom.grading.scripts import Task
from raftkv.classroom.grading.similarity import Fingerprints
from raftkv.classroom.script import Broken
from raftkv.errors import ConfigError
from raftkv.platform import clock, python
from raftkv.platform.limits import Usage, usage
from raftkv.platform.network import fork_safe_selector
from raftkv.platform.processes import DETACHED

RESPONSE_SECONDS = MAX_LOAD_SECONDS
"""Time that the worker may compute, or sleep, before a response. After that, the submission is stopped.

The worker itself fails an endless call much sooner, as ``learn check`` does.
"""

START_SECONDS = 10.0
"""The same limit for loading libraries, and for fingerprinting the source. The longest file takes 1 s."""

MAX_CHECK_SECONDS = 300.0
"""Wall-clock time for one check of a submission, after which it is stopped. A check takes about a second."""

POLL_SECONDS = 0.1

READ_BYTES = 1 << 16

MAX_TOTAL_BYTES = 64 << 20
"""Total size of all responses, beyond which the submission is stopped. A check needs about a tenth of it."""

START = "import sys; from raftkv.classroom.grading.worker import main; main(*sys.argv[1:])"


def has_kernel_sandbox() -> bool:
    """Return whether this system lets the kernel confine an answer, by trying it in another process."""
    trial = "from raftkv.platform.confinement import restrict_system_calls as tried; exit(not tried())"
    command, environment = python.command("-c", trial), python.environment(os.environ)
    return subprocess.run(command, env=environment, check=False).returncode == 0  # noqa: S603 (our own code)


class Launcher(ExitStack):
    """A process that loads an exercise once, and forks a fresh worker for one ``Sandbox`` at a time."""

    def __init__(self, package: Path, exercise: str) -> None:
        """``package`` holds the copy of raftkv. The process starts when it is first needed."""
        super().__init__()
        self._package, self._exercise = package, exercise

    @cached_property
    def control(self) -> socket.socket:
        """The connection to ``worker.main``."""
        ours, theirs = socket.socketpair()
        with theirs:
            process = subprocess.Popen(  # noqa: S603 (our own module)
                python.command("-c", START, self._exercise, str(ROOT), first=self._package),
                cwd=self._package,
                env={"PYTHONHASHSEED": "0", "HOME": str(self._package), "USER": "student", "PATH": ""},
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                **DETACHED,
            )
        self.callback(process.wait)
        return self.enter_context(ours)


class Sandbox:
    """A worker process that runs one submission. Requests raise Broken when the submission fails."""

    def __init__(self, launcher: Launcher, deadline: float | None = None) -> None:
        """Start a worker, which is stopped at the ``clock.monotonic`` ``deadline``."""
        self._control = launcher.control
        their_requests, self._requests = os.pipe()
        self._responses, their_responses = os.pipe()
        with suppress(OSError):  # ``begin`` reports a launcher that has exited
            socket.send_fds(self._control, [b"+"], [their_requests, their_responses])
        os.close(their_requests)
        os.close(their_responses)
        os.set_blocking(self._requests, False)
        self.deadline = deadline or clock.monotonic() + MAX_CHECK_SECONDS
        self._pid = 0
        self._handles = Handles()
        self._bytes_left = MAX_TOTAL_BYTES
        self._buffer = bytearray()
        self._seconds = START_SECONDS  # the time allowed for one response
        self.fingerprints: Fingerprints = {}
        """The submission's fingerprints, set by ``begin``."""
        self.stopped = ""
        """Why the submission was stopped, if it was."""
        self.missing_module = ""
        """The module for which it was stopped, if any; see ``imports``."""
        self.released: list[int] = []  # see ``Channel`` for these two
        self.is_traced = False

    def __enter__(self) -> Sandbox:
        return self

    def __exit__(self, *error: object) -> None:
        with suppress(OSError):
            self._control.send(b"-")
        os.close(self._requests)
        os.close(self._responses)

    def begin(self, check: str, task: Task) -> None:
        """Lock down the worker and send it a submission. Raises ConfigError if the system has no sandbox."""
        is_locked = False
        try:
            self._pid = value_of(self._next_response())
            self._send(framed((check, task.imports)))
            self._next_response()
            is_locked = True
            self._send(framed(task))
            self.fingerprints = value_of(self._next_response())
        except Broken as error:  # each request will raise it again
            if not (is_locked or task.imports):
                raise ConfigError(
                    f"the sandbox is not available on this system, so no submission is run: {error}"
                ) from None
        self._seconds = RESPONSE_SECONDS

    def stop(self, reason: str) -> NoReturn:
        """Give up on the submission, without a verdict. The first reason counts."""
        self.stopped = self.stopped or reason
        raise Broken(STOPPED, self.stopped)

    def ask(self, verb: str, number: int, *rest: Any) -> Any:
        """Return the next response. The request is not sent, because the worker runs the same scripts."""
        for argument in rest:
            self._handles.register(argument)
        while True:
            response = self._next_response()
            if response[0] != "called":
                return value_of(response)
            self._handles.call(*response[1:])  # the student's code has called a harness object first

    def question(self, *words: Any) -> Any:
        """Send a query to the ``Witness``. Raises Broken if it does, or if the response is invalid."""
        self._send(framed(words))
        return value_of(self._next_response())

    def _next_response(self) -> tuple[Any, ...]:
        if self.stopped:
            self.stop(self.stopped)
        length = int.from_bytes(self._read(LENGTH_BYTES), "big")
        self._bytes_left -= length
        if length > MAX_MESSAGE_BYTES or self._bytes_left < 0:
            self.stop("it sends too much data")
        data = self._read(length)
        try:
            response = decode_response(data)
        except Broken:
            self.stop(MALFORMED)
        match response:
            case "stopped", str(reason):
                self.stop(reason[:MAX_TEXT_CHARACTERS])
            case "import", str(module):
                if not is_module_name(module):  # a path would reach beyond the libraries
                    self.stop(MALFORMED)
                self.missing_module = module[:MAX_TEXT_CHARACTERS]
                self.stop(f"it imports too many modules, the last of which is {self.missing_module}")
        return response

    def _send(self, data: bytes) -> None:
        with suppress(BrokenPipeError):  # the worker exited; its last response may say why
            while data:
                self._wait(self._requests, selectors.EVENT_WRITE)
                data = data[os.write(self._requests, data) :]

    def _read(self, length: int) -> bytes:
        while len(self._buffer) < length:
            self._wait(self._responses, selectors.EVENT_READ)
            part = os.read(self._responses, READ_BYTES)
            if not part:
                self.stop("its process has exited")
            self._buffer += part
        data = bytes(self._buffer[:length])
        del self._buffer[:length]
        return data

    def _wait(self, pipe: int, event: int) -> None:
        """Wait until a pipe is ready. Raises Broken if the worker exceeds a limit or is blocked.

        Only the deadline uses wall-clock time, because that depends on the machine's load.
        """
        unknown = Usage(cpu_seconds=0, virtual_bytes=0, resident_bytes=0, is_asleep=False)
        idle_polls = round(self._seconds / POLL_SECONDS)
        samples: list[Usage] = []
        selector = fork_safe_selector()
        selector.register(pipe, event)
        while clock.monotonic() < self.deadline:
            if selector.select(POLL_SECONDS):
                return
            sample = usage(self._pid) if self._pid else None
            samples.append(sample or unknown)
            if samples[-1].resident_bytes > MEMORY_BYTES:  # the system did not enforce the limit
                self.stop("it uses too much memory")
            if samples[-1].cpu_seconds - samples[0].cpu_seconds > self._seconds:
                self.stop(f"it computes for more than {self._seconds:g} s without a result")
            if len(samples) >= idle_polls and _is_blocked(samples[-idle_polls:]):
                self.stop(f"it is blocked for more than {self._seconds:g} s")
        self.stop(f"its check takes more than {MAX_CHECK_SECONDS:g} s")


def _is_blocked(samples: list[Usage]) -> bool:
    """Return whether a process slept throughout. macOS does not tell, so there it must have used no CPU."""
    if samples[-1].is_asleep is None:
        return samples[-1].cpu_seconds == samples[0].cpu_seconds
    return all(one.is_asleep for one in samples)
