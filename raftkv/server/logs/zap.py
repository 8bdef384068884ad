"""etcd's log format, named after its logging library: JSON with the keys level, ts, caller and msg."""

import inspect
import io
import json
import sys
import threading
from datetime import UTC, datetime
from pathlib import PurePath
from typing import Final, TextIO

_FORWARDERS: Final = frozenset({"_caller", "zap_fields", "emit", "log", "write", "print_stderr", "warn"})
"""Functions that only pass a message on, and so are not its caller."""


def zap_fields(level: str, at: datetime, text: str) -> dict[str, str]:
    """Return the fields with which each of etcd's log lines begins."""
    return {
        "level": "warn" if level == "warning" else level,
        "ts": at.isoformat(timespec="microseconds").replace("+00:00", "Z"),
        "caller": _caller(),
        "msg": text,
    }


def _caller() -> str:
    """Return the place in the source that logs, such as ``server/main.py:120``."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name in _FORWARDERS:
        frame = frame.f_back
    if frame is None:
        return "unknown"
    path = PurePath(frame.f_code.co_filename)
    return f"{path.parent.name}/{path.name}:{frame.f_lineno}"


class ZapStream(io.TextIOBase):
    """Replacement for ``sys.stderr`` that turns notices, tracebacks and library warnings into log lines.

    A message ends with the write that ends in a newline, so a traceback from ``logging`` is one line.
    """

    def __init__(self, target: TextIO) -> None:
        self.target = target
        self._unfinished = ""
        self._lock = threading.RLock()

    def write(self, text: str) -> int:
        """Add text to the current message, and log the message if it is complete."""
        with self._lock:
            self._unfinished += text
            if text.endswith("\n"):
                message, self._unfinished = self._unfinished.rstrip(), ""
                if message:
                    is_from_warnings_module = "Warning: " in message.partition("\n")[0]
                    self.log("warning" if is_from_warnings_module else "error", message)
        return len(text)

    def log(self, level: str, message: str) -> None:
        """Write a message as one log line."""
        fields = zap_fields(level, datetime.now(UTC), message)
        self.target.write(json.dumps(fields, separators=(",", ":")) + "\n")


def plain_stderr() -> TextIO:
    """Return standard error for lines that are already in the log's format."""
    return sys.stderr.target if isinstance(sys.stderr, ZapStream) else sys.stderr
