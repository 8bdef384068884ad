"""Reloading of certificates that are renewed while a member runs."""

from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path

from raftkv.errors import ConfigError
from raftkv.tls.contexts import expiry_warning, utc_now
from raftkv.trace import CertificateRefused, CertificatesRead, Emit, StaleRevocationList

REMINDER_INTERVAL = timedelta(minutes=10)
"""After this time, the next handshake looks for expired files again, and repeats the warning."""

Stamp = tuple[int, int, int]


class ReloadingContext[T]:
    """A callable that returns SSL contexts built from files, and rebuilds them when a file changes.

    It is called for every handshake, which is when etcd reads its files; the check costs a few microseconds.
    If the new files are unusable, it emits an event and keeps the previous contexts.
    """

    def __init__(
        self, make: Callable[[], T], paths: Sequence[str], emit: Emit, lenient: Sequence[str] = ()
    ) -> None:
        """``make`` builds the contexts from the files at ``paths``. Raises ConfigError.

        ``lenient`` names the revocation lists that stay in use after their date.
        """
        self._lenient = lenient
        self._make = make
        self._paths = paths
        self._emit = emit
        self._stamps = self._stat_files()
        self._value = make()
        self._warn()

    def __call__(self) -> T:
        """Return the contexts for the current files."""
        stamps = self._stat_files()
        if stamps != self._stamps:
            self._stamps = stamps  # before reading, so that a concurrent change is noticed next time
            try:
                self._value = self._make()
            except ConfigError as error:
                self._emit(CertificateRefused(f"{error}; the previous certificate remains in use"))
            else:
                self._emit(CertificatesRead(", ".join(self._paths)))
                self._warn()
        if utc_now() >= self._remind_at:
            self._warn()
        return self._value

    def _stat_files(self) -> list[Stamp]:
        return [_stamp(path) for path in self._paths]

    def _warn(self) -> None:
        """Report expired files.

        They do not prevent startup, since a renewed file takes effect immediately.
        """
        self._remind_at = utc_now() + REMINDER_INTERVAL
        for path in self._paths:
            if problem := expiry_warning(path, utc_now()):
                self._emit(
                    StaleRevocationList(problem) if path in self._lenient else CertificateRefused(problem)
                )


def _stamp(path: str) -> Stamp:
    try:
        found = Path(path).stat()
    except OSError:
        return 0, 0, 0
    return found.st_ino, found.st_size, found.st_mtime_ns
