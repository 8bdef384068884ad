"""Progress indicators that overwrite one terminal line. They print nothing to a file or pipe."""

import os
import sys
import threading
import time
from contextlib import suppress
from math import ceil
from types import TracebackType
from typing import Self, TextIO

from raftkv.cli.output import format_duration
from raftkv.platform import signals

BAR_COLUMNS = 20
REDRAW_SECONDS = 0.1
TICK_SECONDS = 0.5
"""Seconds between two redraws of a bar whose work reports nothing."""


class Progress:
    """Progress bar with the time that is left, for work that ends after ``total_steps`` or ``seconds``.

    With ``may_end_early``, these are only limits. With neither of them, it shows the elapsed time. Time
    counts from the first ``show``, which also starts a thread that keeps the bar up to date.
    """

    def __init__(
        self, stream: TextIO, total_steps: float | None, seconds: float | None, *, may_end_early: bool = False
    ) -> None:
        self.is_enabled = stream.isatty()
        self._stream = stream
        self._total_steps = total_steps
        self._seconds = seconds
        self._may_end_early = may_end_early
        self._started_at = self._stepped_at = self._drawn_at = 0.0
        self._done_at_start = self._done = 0.0
        self._note = ""
        self._is_visible = False
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._ticker = threading.Thread(target=self._tick, name="raftkv-progress", daemon=True)

    def show(self, done: float, note: str) -> None:
        """Show that ``done`` steps are complete. The bar is redrawn at most ten times a second."""
        if not self.is_enabled:
            return
        with self._lock:
            now = time.perf_counter()
            if self._ticker.ident is None:
                self._started_at, self._done_at_start = now, done
                with signals.uninterrupted():  # the thread inherits this, and leaves signals to the others
                    self._ticker.start()
            if done != self._done:
                self._done, self._stepped_at = done, now
            self._note = note
            if not self._is_visible or now - self._drawn_at >= REDRAW_SECONDS:
                self._draw()

    def clear(self) -> None:
        """Erase the bar until the next ``show``, so that other output can be printed."""
        with self._lock:
            if self._is_visible:
                self._is_visible = False
                _overwrite_line(self._stream, "")

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._closed.set()
        self.clear()

    def _tick(self) -> None:
        with suppress(OSError):  # the terminal is gone
            while not self._closed.wait(TICK_SECONDS):
                with self._lock:
                    if self._is_visible:
                        self._draw()

    def _draw(self) -> None:
        self._drawn_at, self._is_visible = time.perf_counter(), True
        elapsed = self._drawn_at - self._started_at
        if (left := self._seconds_left(elapsed)) is None:
            clock = f"{format_duration(elapsed)} so far"
        else:
            clock = f"{'at most' if self._may_end_early else 'about'} {format_duration(ceil(left))} left"
        line = ", ".join(filter(None, (clock, self._note)))
        if self._total_steps or self._seconds:
            share_of_steps = self._done / self._total_steps if self._total_steps else 0.0
            share_of_time = elapsed / self._seconds if self._seconds else 0.0
            filled = int(BAR_COLUMNS * min(1.0, max(share_of_steps, share_of_time)))
            line = f"[{'#' * filled:.<{BAR_COLUMNS}}] {line}"
        _overwrite_line(self._stream, line)

    def _seconds_left(self, elapsed: float) -> float | None:
        """Estimate the time until the steps or the seconds run out, if there is anything to go by."""
        durations = [self._seconds] if self._seconds else []
        if self._total_steps and (steps := self._done - self._done_at_start) > 0:
            usual_pace = (self._stepped_at - self._started_at) / steps
            pace = max(usual_pace, elapsed / (steps + 1))  # the current step may be overdue
            durations.append(pace * (self._total_steps - self._done_at_start))
        return max(0.0, min(durations) - elapsed) if durations else None


class StatusLine:
    """Status line on stderr that shows what a subcommand is waiting for. Calling it with "" erases it."""

    def __init__(self) -> None:
        self._enabled = sys.stderr.isatty()
        self._started_at: float | None = None
        self._shown_at = 0.0

    def __call__(self, text: str) -> None:
        """Show ``text``, at most ten times a second."""
        now = time.monotonic()
        if not self._enabled or (text and now - self._shown_at < REDRAW_SECONDS):
            return
        if not text:
            if self._started_at is not None:
                _overwrite_line(sys.stderr, "")
            self._started_at = None
            return
        self._started_at = now if self._started_at is None else self._started_at
        self._shown_at = now
        _overwrite_line(sys.stderr, f"  {now - self._started_at:.0f} s: {' '.join(text.split())}")


def _overwrite_line(stream: TextIO, text: str) -> None:
    """Replace the terminal's current line. The text is cut, because a wrapped line cannot be overwritten."""
    import shutil  # slow to import, and every client command imports this module

    try:
        columns = os.get_terminal_size(stream.fileno()).columns  # stdout may be a file
    except (OSError, ValueError):
        columns = 0
    width = (columns or shutil.get_terminal_size().columns) - 1
    stream.write(f"\r\x1b[K{text[:width]}")
    stream.flush()
