"""One node's process: its pipes, the limits on its output, and its cleanup."""

import asyncio
import os
import shutil
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from raftkv.client.timers import Timeout
from raftkv.errors import ConfigError
from raftkv.lab.chaos.errors import ChaosError, as_chaos_error
from raftkv.lab.chaos.log_excerpt import log_excerpt
from raftkv.lab.chaos.systems.maelstrom.protocol import Message, ProtocolError, excerpt, parse, printable
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.platform import console
from raftkv.platform.processes import DETACHED, ProcessTree, new_mark

DATA_DIR = "NODE_DATA_DIR"
"""The environment variable that names a node's own directory, which survives restarts."""

MAX_LINE_BYTES = 8 << 20
"""A longer line on stdout ends the run."""

MAX_UNREAD_BYTES = 16 << 20
"""Limit on the input that waits for a node. Further messages to it are lost."""

MAX_LOG_BYTES, TAIL_BYTES = 8 << 20, 64 << 10
"""A node's log keeps this much of the start of its stderr, and this much of the end."""

BURST_LINES, LINES_PER_SECOND, LINES_PER_INPUT = 20_000, 1_000, 20
"""Token bucket for stdout: its size, and its refill by time and by input. An empty bucket ends the run."""

EXIT_SECONDS = 2.0
"""Seconds to wait for the rest of an exited node's output. A detached child can hold the pipes open."""


def parse_command(text: str) -> list[str]:
    """Split the value of ``--node`` into words. Raises ``ConfigError`` if it names no executable."""
    try:
        words = console.split(text)
    except ValueError as error:
        raise ConfigError(f"--node {text}: {str(error).lower()}") from None
    if not words:
        raise ConfigError("--node is empty; give the command that starts one node, such as 'python3 node.py'")
    program = words[0]
    if shutil.which(program) is None:
        if not Path(program).is_file():
            problem = f"there is no program {program}"
        elif os.access(program, os.X_OK):
            problem = f"{program} is not on PATH; write ./{program}"
        else:
            problem = f"{program} is not executable; use chmod +x, or put its interpreter first"
        raise ConfigError(f"--node {text}: {problem}")
    return words


def _interpreter(program: str) -> list[str]:
    """Return the interpreter for a script without a ``#!`` line, which ``exec`` refuses."""
    path = Path(program)
    try:
        with path.open("rb") as file:
            start = file.read(256)
    except OSError:
        return []
    is_binary, suffix = b"\0" in start, path.suffix.lower()
    if start.startswith(b"#!") or is_binary or suffix in (".bat", ".cmd"):
        return []
    return [sys.executable] if suffix == ".py" else ["sh"]


class Log:
    """A node's stderr across restarts, in a file of bounded size. ``on_data`` gets all of it."""

    def __init__(self, path: Path, on_data: Callable[[bytes], None] = lambda data: None) -> None:
        self._on_data = on_data
        path.parent.mkdir(exist_ok=True)
        self._file = path.open("wb", buffering=0)
        self._size = 0
        self._tail = b""

    def write(self, data: bytes) -> None:
        """Append to the log."""
        self._file.write(data[: max(0, MAX_LOG_BYTES - self._size)])
        self._on_data(data)
        self._size += len(data)
        self._tail = (self._tail + data)[-TAIL_BYTES:]

    def last_lines(self) -> str:
        """Return the last few lines, for an error message."""
        return log_excerpt(printable(self._tail), max_lines=10, max_chars=1000)

    def close(self) -> None:
        """Append the end of an overlong log, and close the file."""
        excess = self._size - MAX_LOG_BYTES
        with self._file:
            if excess > TAIL_BYTES:
                self._file.write(b"\n[%d bytes left out]\n" % (excess - TAIL_BYTES))
            if excess > 0:
                self._file.write(self._tail[-excess:])


class NodeProcess(asyncio.SubprocessProtocol):
    """A node from one start to its exit. It is paused and killed as a whole process tree.

    ``on_message`` gets each line of stdout and may raise ``ProtocolError``. ``on_error`` gets the description
    of anything that the node does wrong. ``lines`` counts the lines of stdout.
    """

    def __init__(
        self, name: str, log: Log, on_message: Callable[[Message], None], on_error: Callable[[str], None]
    ) -> None:
        self.name = name
        self.lines = 0  # the number of lines on stdout so far
        self._log = log
        self._on_message = on_message
        self._on_error = on_error
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.SubprocessTransport | None = None
        self._closed = asyncio.Event()
        self._silenced = False  # set after its first error; stdout is then ignored
        self._tree = ProcessTree(0, "", ())  # a placeholder until ``start``
        self._partial = bytearray()  # the unfinished line of stdout
        self._last_line = b""
        # A token bucket limits the lines on stdout: its level, and the time of its last refill.
        self._tokens, self._refilled = float(BURST_LINES), self._loop.time()

    async def start(self, command: Sequence[str], directory: Path, watchdog: Watchdog) -> None:
        """Start the process. Raises ``ChaosError``."""
        self._tree = ProcessTree.of(0, new_mark())  # no pid yet; a mark in the environment identifies it
        await self._register(watchdog, running=True)  # first, so that it never runs unwatched
        environment = {**os.environ, DATA_DIR: str(directory), self._tree.mark: "1"}
        program = shutil.which(command[0]) or command[0]
        options: dict[str, Any] = {"env": environment, **DETACHED}
        words = [*_interpreter(program), program, *command[1:]]
        try:
            self._transport, _ = await self._loop.subprocess_exec(lambda: self, *words, **options)
        except OSError as error:
            if not program.endswith(".py"):
                raise ChaosError(f"cannot start {command[0]}: {error.strerror}") from error
            words.insert(0, sys.executable)  # Windows does not read a #! line
            self._transport, _ = await self._loop.subprocess_exec(lambda: self, *words, **options)
        self._tree = ProcessTree.of(self._transport.get_pid(), self._tree.mark)
        await self._register(watchdog, running=True)

    def kill_now(self) -> None:
        """Kill the node's process group without any delay, and ignore its output. ``kill`` must follow."""
        self._silenced = True
        if self._transport is not None and self._transport.get_returncode() is None:
            self._tree.kill_group()

    async def kill(self, watchdog: Watchdog) -> None:
        """Kill the process tree, and wait until it is gone."""
        self.kill_now()
        await asyncio.to_thread(self._tree.kill)  # noqa: TID251 - this scans all processes
        if self._transport is not None:
            with suppress(TimeoutError):
                async with Timeout(EXIT_SECONDS):  # this may be the cleanup of a cancelled task
                    await self._closed.wait()
            self._transport.close()
            await self._register(watchdog, running=False)

    async def _register(self, watchdog: Watchdog, *, running: bool) -> None:
        with as_chaos_error():
            await asyncio.to_thread(watchdog.track, self._tree, running=running)  # noqa: TID251

    def pause(self, *, paused: bool) -> None:
        """Stop or continue the process tree."""
        if paused:
            self._tree.pause()
        else:
            self._tree.resume()

    def is_paused(self) -> bool:
        """Return whether the operating system reports the process as stopped."""
        return self._tree.is_stopped()

    def write(self, line: bytes) -> bool:
        """Write a line to stdin. Return False if the pipe is closed or too much is unread."""
        if self._transport is None:
            return False
        stdin = cast("asyncio.WriteTransport | None", self._transport.get_pipe_transport(0))
        if stdin is None or stdin.is_closing() or stdin.get_write_buffer_size() > MAX_UNREAD_BYTES:
            return False
        stdin.write(line + b"\n")
        self._tokens += LINES_PER_INPUT  # each input raises the limit on its output
        return True

    def fail(self, problem: str) -> None:
        """Report a problem, with the node's last output, and ignore the node from now on."""
        text = f"{self.name} {problem}"
        if self.lines:
            text += f"\nline {self.lines} of its stdout: {excerpt(self._last_line) or '(empty)'}"
        if self._partial:
            text += f"\nunfinished line {self.lines + 1} of its stdout: {excerpt(self._partial)}"
        if stderr := self._log.last_lines():
            text += f"\nend of its stderr:\n{stderr}"
        if not self._silenced:
            self._silenced = True
            self._on_error(text)

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        """Handle output of the process."""
        if fd == 2:  # stderr
            self._log.write(data)
        elif not self._silenced:
            try:
                self._read(data)
            except ProtocolError as error:
                self.fail(str(error))

    def _read(self, data: bytes) -> None:
        """Split stdout into messages. Each line costs a token, so that a flood ends the run."""
        now = self._loop.time()
        self._tokens = min(BURST_LINES, self._tokens + (now - self._refilled) * LINES_PER_SECOND)
        self._refilled = now
        for piece in data.splitlines(keepends=True):
            self._partial += piece
            if len(self._partial) > MAX_LINE_BYTES:
                raise ProtocolError(f"printed a line of more than {MAX_LINE_BYTES >> 20} MiB")
            if piece.endswith(b"\n"):
                self._last_line, self._partial = bytes(self._partial).strip(), bytearray()
                self.lines += 1
                self._tokens -= 1
                if self._tokens < 0:
                    raise ProtocolError("floods the network; look for a loop that sends without waiting")
                self._on_message(parse(self._last_line))

    def process_exited(self) -> None:
        """Kill any children, and report the exit once the remaining output has been read."""
        if not self._silenced:
            self._tree.kill()
        self._loop.call_later(EXIT_SECONDS, self._report_exit)

    def connection_lost(self, exc: Exception | None) -> None:
        """Handle the end of the process and of all its pipes."""
        self._closed.set()
        self._report_exit()

    def _report_exit(self) -> None:
        if self._transport is not None and not self._silenced:
            code = self._transport.get_returncode() or 0
            self.fail(f"exited with status {code}" if code >= 0 else f"was killed by signal {-code}")
