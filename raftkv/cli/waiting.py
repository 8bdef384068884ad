import shutil
import sys
import time

INTERVAL = 0.1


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
