"""Policies for automatic compaction: ``--auto-compaction-mode`` and ``--auto-compaction-retention``."""

import re
from collections import deque
from typing import Protocol

from raftkv.errors import ConfigError
from raftkv.text.durations import parse_duration

HOUR_SECONDS = 3600.0
CHECKS_PER_PERIOD = 10
"""Checks that the periodic policy makes per retention period, or per hour if that is shorter."""

MIN_RETENTION_SECONDS = 1.0
MAX_RETENTION_SECONDS = 10 * 365 * 24 * HOUR_SECONDS

REVISION_CHECK_SECONDS = 300.0
"""Seconds between two checks of the revision policy."""


class Policy(Protocol):
    """Decides when to compact, and to which revision. ``pause`` is the seconds from ``begin`` to ``due``."""

    pause: float

    def begin(self, revision: int) -> None:
        """Record the current revision at the start of an interval."""

    def due(self, revision: int) -> int | None:
        """Return the revision to compact to at the end of an interval; None if no compaction is due."""

    def done(self) -> None:
        """Record that the store is compacted to the revision that was due."""


class Periodic:
    """Keeps the history of the last ``retention`` seconds.

    The first compaction comes after one retention period, and later ones after a period or an hour,
    whichever is shorter. A failed compaction is retried after the next interval.
    """

    def __init__(self, retention: float) -> None:
        self.pause = min(retention, HOUR_SECONDS) / CHECKS_PER_PERIOD
        kept = round(retention / self.pause)
        self._revisions: deque[int] = deque(maxlen=kept + 1)
        self._pauses_left = kept

    def begin(self, revision: int) -> None:
        self._revisions.append(revision)

    def due(self, revision: int) -> int | None:
        """See ``Policy``. The result is the revision of one retention period ago."""
        self._pauses_left = max(0, self._pauses_left - 1)
        return self._revisions[0] if self._pauses_left == 0 else None

    def done(self) -> None:
        self._pauses_left = CHECKS_PER_PERIOD


class ByRevision:
    """Keeps the last ``retention`` revisions."""

    def __init__(self, retention: int) -> None:
        self.pause = REVISION_CHECK_SECONDS
        self._retention = retention
        self._wanted = 0
        self._done = 0

    def begin(self, revision: int) -> None:
        """See ``Policy``. This policy has nothing to record."""

    def due(self, revision: int) -> int | None:
        self._wanted = revision - self._retention
        return self._wanted if self._wanted > 0 and self._wanted != self._done else None

    def done(self) -> None:
        self._done = self._wanted


def policy_of(mode: str, retention: str) -> Policy | None:
    """Return the policy for the two flags; None if automatic compaction is off (retention 0).

    In mode ``revision`` the retention is a number of revisions. In mode ``periodic`` it is a number of
    hours or a duration such as ``30m`` or ``1h30m``. Raises ConfigError.
    """
    if mode not in ("periodic", "revision"):
        raise ConfigError(f"--auto-compaction-mode {mode!r}: use periodic or revision")
    if mode == "revision":
        if not re.fullmatch(r"[0-9]{1,18}", retention):
            raise ConfigError(
                f"--auto-compaction-retention {retention!r}: in mode revision it must be a whole number"
            )
        return ByRevision(int(retention)) if int(retention) else None
    seconds = _seconds(retention)
    return Periodic(seconds) if seconds else None


def _seconds(retention: str) -> float:
    seconds = parse_duration(retention, bare="h")
    if seconds is None:
        raise ConfigError(
            f"--auto-compaction-retention {retention!r}: use hours (12) or a duration such as 30m or 1h30m"
        )
    if seconds and not MIN_RETENTION_SECONDS <= seconds <= MAX_RETENTION_SECONDS:
        hours = MAX_RETENTION_SECONDS // HOUR_SECONDS
        raise ConfigError(f"--auto-compaction-retention {retention!r}: use 1s to {hours:.0f} hours")
    return seconds
