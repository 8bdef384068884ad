"""Progress indicators that overwrite one terminal line. They print nothing to a file or pipe."""

import shutil
import sys
import time
from types import TracebackType
from typing import Self, TextIO

WIDTH = 30
INTERVAL = 0.1


class Progress:
    """Progress bar over ``whole`` steps, or over ``seconds`` if the number of steps is not known."""

    def __init__(self, stream: TextIO, whole: int | None, seconds: float | None) -> None:
        self._stream = stream
        self._whole = whole
        self._seconds = seconds
        self._begun = time.perf_counter()
        self._shown_at = -INTERVAL
        self._shown = False
        self._on = stream.isatty()

    def show(self, done: int, note: str) -> None:
        """Redraw the bar with ``done`` steps completed, at most ten times a second."""
        elapsed = time.perf_counter() - self._begun
        if not self._on or elapsed - self._shown_at < INTERVAL:
            return
        self._shown_at, self._shown = elapsed, True
        share = done / self._whole if self._whole else elapsed / (self._seconds or 1.0)
        filled = min(WIDTH, int(WIDTH * share))
        total = f"/{self._whole}" if self._whole else ""
        bar = "#" * filled + "." * (WIDTH - filled)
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


class Waiting:
    """Status line on stderr that shows what a subcommand is waiting for. Calling it with "" erases it."""

    def __init__(self) -> None:
        self._on = sys.stderr.isatty()
        self._begun: float | None = None
        self._shown_at = 0.0

    def __call__(self, text: str) -> None:
        """Show ``text``, at most ten times a second."""
        now = time.monotonic()
        if not self._on or (text and now - self._shown_at < INTERVAL):
            return
        if not text:
            if self._begun is not None:
                self._write("")
            self._begun = None
            return
        self._begun = now if self._begun is None else self._begun
        self._shown_at = now
        self._write(f"  {now - self._begun:.0f} s: {' '.join(text.split())}")

    def _write(self, text: str) -> None:
        width = shutil.get_terminal_size().columns - 1
        sys.stderr.write(f"\r\x1b[K{text[:width]}")
        sys.stderr.flush()
