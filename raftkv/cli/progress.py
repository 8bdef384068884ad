"""Progress indicators that overwrite one terminal line. They print nothing to a file or pipe."""

import shutil
import sys
import time
from types import TracebackType
from typing import Self, TextIO

BAR_COLUMNS = 30
REDRAW_SECONDS = 0.1


class Progress:
    """Progress bar over ``total_steps`` steps, or over ``seconds`` if the number of steps is not known."""

    def __init__(self, stream: TextIO, total_steps: int | None, seconds: float | None) -> None:
        self._stream = stream
        self._total_steps = total_steps
        self._seconds = seconds
        self._started_at = time.perf_counter()
        self._shown_at = -REDRAW_SECONDS
        self._shown = False
        self._enabled = stream.isatty()

    def show(self, done: int, note: str) -> None:
        """Redraw the bar with ``done`` steps completed, at most ten times a second."""
        elapsed = time.perf_counter() - self._started_at
        if not self._enabled or elapsed - self._shown_at < REDRAW_SECONDS:
            return
        self._shown_at, self._shown = elapsed, True
        share = done / self._total_steps if self._total_steps else elapsed / (self._seconds or 1.0)
        filled = min(BAR_COLUMNS, int(BAR_COLUMNS * share))
        total = f"/{self._total_steps}" if self._total_steps else ""
        bar = "#" * filled + "." * (BAR_COLUMNS - filled)
        rate = done / elapsed if elapsed else 0.0
        self._write(f"\r\x1b[K[{bar}] {done}{total}, {rate:.1f}/s, {note}")

    def clear(self) -> None:
        """Erase the bar so that other output can be printed."""
        if self._shown:
            self._write("\r\x1b[K")
            self._shown = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.clear()

    def _write(self, text: str) -> None:
        self._stream.write(text)
        self._stream.flush()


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
                self._write("")
            self._started_at = None
            return
        self._started_at = now if self._started_at is None else self._started_at
        self._shown_at = now
        self._write(f"  {now - self._started_at:.0f} s: {' '.join(text.split())}")

    def _write(self, text: str) -> None:
        width = shutil.get_terminal_size().columns - 1
        sys.stderr.write(f"\r\x1b[K{text[:width]}")
        sys.stderr.flush()
