"""Non-blocking standard error for a member.

The destination of the log can be full, closed, or a pipe whose reader has stopped reading. None of that may
stop a member, so a thread does the writing, and lines that cannot be written are dropped and counted.
"""

import io
import os
import select
import sys
import threading
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr
from typing import TextIO

from raftkv.errors import ConfigError
from raftkv.platform import files
from raftkv.server.logs.zap import plain_stderr

MAX_QUEUED_BYTES = 1 << 20
"""Bytes of log lines that may wait for the destination. Further lines are dropped."""

DRAIN_SECONDS = 1.0
"""Seconds that an exiting member waits for queued lines to be written. The rest is lost."""

STDOUT, STDERR = 1, 2

STDERR_NAMES = ("stderr", "default", "systemd/journal")
"""Values of ``--log-outputs`` that mean standard error, which systemd connects to the journal."""


class LogSink(io.TextIOBase):
    """Text stream that queues whole lines for a writer thread. Writing never blocks and never raises."""

    def __init__(self, descriptor: int, encoding: str = "utf-8") -> None:
        self.dropped_lines = 0
        self._descriptor = descriptor
        self._encoding = encoding
        self._changed = threading.Condition()
        self._queue: deque[bytes] = deque()  # its head is the line being written
        self._queued_bytes = 0
        self._partial_line = ""
        self._closing = False
        self._torn = False  # whether the destination ends in the middle of a line
        threading.Thread(target=self._write_queued, name="raftkv-log", daemon=True).start()

    def writable(self) -> bool:
        """Return True."""
        return True

    def fileno(self) -> int:
        """Return the destination's file descriptor."""
        return self._descriptor

    def write(self, text: str) -> int:
        """Queue the lines that ``text`` completes, dropping those that exceed the queue's limit."""
        with self._changed:
            *lines, self._partial_line = (self._partial_line + text).split("\n")
            for line in lines:
                data = f"{line}\n".encode(self._encoding, "backslashreplace")
                if self._queued_bytes + len(data) > MAX_QUEUED_BYTES:
                    self.dropped_lines += 1
                else:
                    self._queue.append(data)
                    self._queued_bytes += len(data)
            self._changed.notify_all()
        return len(text)

    def drain(self, timeout: float) -> bool:
        """Wait until the queue is empty; return False if it is not after ``timeout`` seconds."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._queue, timeout)

    def close(self) -> None:
        """Write the last lines, waiting at most ``DRAIN_SECONDS``. The descriptor stays open."""
        if self.closed:
            return
        with self._changed:
            if self._partial_line:
                self.write("\n")
            self._closing = True
            self._changed.notify_all()
        self.drain(DRAIN_SECONDS)
        super().close()

    def _write_queued(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue or self._closing)
                if not self._queue:
                    return
                line = self._queue[0]
            written = self._write_line(line)
            with self._changed:
                self._queue.popleft()
                self._queued_bytes -= len(line)
                self.dropped_lines += not written
                self._changed.notify_all()

    def _write_line(self, line: bytes) -> bool:
        """Write one line, blocking as long as it takes; return False if the destination fails."""
        data = b"\n" + line if self._torn else line
        try:
            while data:
                try:
                    count = os.write(self._descriptor, data)
                except BlockingIOError:  # another process made the shared descriptor non-blocking
                    select.select([], [self._descriptor], [])
                    continue
                self._torn = not data[:count].endswith(b"\n")
                data = data[count:]
        except OSError:
            return False
        return True


@contextmanager
def nonblocking_stderr() -> Iterator[None]:
    """Replace ``sys.stderr`` with a ``LogSink``, so that warnings and library logs cannot block either.

    May be nested. A ``sys.stderr`` that is not a file (``io.StringIO``, for example) is left in place.
    """
    _reserve_standard_descriptors()
    descriptor = _stderr_descriptor()
    if descriptor is None or isinstance(sys.stderr, LogSink):
        yield
        return
    encoding = getattr(sys.stderr, "encoding", None) or "utf-8"
    with LogSink(descriptor, encoding) as sink, redirect_stderr(sink):
        yield


@contextmanager
def log_streams(targets: Sequence[str]) -> Iterator[list[TextIO | LogSink]]:
    """Yield a non-blocking stream for each target of ``--log-outputs``. Raises ConfigError."""
    with nonblocking_stderr(), ExitStack() as stack:
        streams: list[TextIO | LogSink] = []
        for target in dict.fromkeys("stderr" if name in STDERR_NAMES else name for name in targets):
            if target == "stderr":
                streams.append(plain_stderr())
            else:
                descriptor = STDOUT if target == "stdout" else _open_log_file(target)
                streams.append(stack.enter_context(LogSink(descriptor)))
        yield streams or [plain_stderr()]


def _open_log_file(path: str) -> int:
    """Open a file for appending. It stays open until exit, since a blocked writer thread may still use it."""
    try:
        return files.open_file(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | files.NON_BLOCKING, 0o644)
    except OSError as error:
        raise ConfigError(f"--log-outputs {path}: {error.strerror}; use stderr, stdout or a file") from error


def _stderr_descriptor() -> int | None:
    try:
        return sys.stderr.fileno() if sys.stderr else STDERR  # None if it was closed at startup
    except OSError, ValueError:
        return None


def _reserve_standard_descriptors() -> None:
    """Occupy the descriptors 0 to 2 if they are closed.

    Otherwise a WAL segment could get one of these numbers, and log lines would be written into it. They are
    opened read-only, so that writes still fail and count as dropped.
    """
    while (descriptor := os.open(os.devnull, os.O_RDONLY)) <= STDERR:
        pass
    os.close(descriptor)
