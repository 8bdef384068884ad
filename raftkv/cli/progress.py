"""Progress indicators that overwrite one terminal line. They print nothing to a file or pipe.

rich draws them. It is slow to import, so that happens only when there is a terminal to draw on.
"""

import sys
import time
from collections.abc import Callable
from math import ceil
from typing import Self, TextIO

lazy from rich.console import Console
lazy from rich.live import Live
lazy from rich.text import Text

from raftkv.cli.output import format_duration
from raftkv.platform import signals

BAR_COLUMNS = 20
REDRAW_SECONDS = 0.1


class Progress:
    """Progress bar with the time that is left, for work that ends after ``total_steps`` or ``seconds``.

    With ``may_end_early``, these are only limits. With neither of them, it shows the elapsed time. Time
    counts from the first ``show``, which also starts a thread that keeps the bar up to date.
    """

    def __init__(
        self, stream: TextIO, total_steps: float | None, seconds: float | None, *, may_end_early: bool = False
    ) -> None:
        self._total_steps = total_steps
        self._seconds = seconds
        self._may_end_early = may_end_early
        self._started_at = self._stepped_at = 0.0
        self._done_at_start = self._done = 0.0
        self._note = ""
        self._live = _live_line(stream, self._text) if stream.isatty() else None
        self.is_enabled = self._live is not None and self._live.console.is_interactive

    def show(self, done: float, note: str) -> None:
        """Show that ``done`` steps are complete."""
        now = time.perf_counter()
        if not self._started_at:
            self._started_at, self._done_at_start = now, done
        if done != self._done:
            self._done, self._stepped_at = done, now
        self._note = note
        if self._live and self.is_enabled and not self._live.is_started:
            with signals.uninterrupted():  # the thread inherits this, and leaves signals to the others
                self._live.start(refresh=True)

    def clear(self) -> None:
        """Erase the bar until the next ``show``, so that other output can be printed."""
        if self._live:
            with signals.uninterrupted():  # or the thread could go on drawing
                self._live.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.clear()

    def _text(self) -> str:
        elapsed = time.perf_counter() - self._started_at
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
        return line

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
                _overwrite_line("")
            self._started_at = None
            return
        self._started_at = now if self._started_at is None else self._started_at
        self._shown_at = now
        _overwrite_line(f"  {now - self._started_at:.0f} s: {' '.join(text.split())}")


def _overwrite_line(text: str) -> None:
    """Replace the terminal's current line. The text is cut, because a wrapped line cannot be overwritten."""
    sys.stderr.write("\r\x1b[K")
    Console(stderr=True).print(Text(text), end="", no_wrap=True, overflow="crop")


def _live_line(stream: TextIO, text: Callable[[], str]) -> Live:
    """Return a display that keeps ``text()`` on one line of a terminal while it is started."""

    class ConsoleWithCursor(Console):
        def show_cursor(self, show: bool = True) -> bool:  # noqa: FBT001, FBT002 (rich's signature)
            """Never hide the cursor, because a process that is killed or suspended cannot restore it."""
            return False

    return Live(
        console=ConsoleWithCursor(file=stream),
        get_renderable=lambda: Text(text(), no_wrap=True, overflow="crop"),
        refresh_per_second=1 / REDRAW_SECONDS,
        transient=True,
        redirect_stdout=False,
        redirect_stderr=False,
    )
