"""Certificates that are renewed while a member runs: a file that changed is read again."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

from raftkv.errors import ConfigError
from raftkv.tls.contexts import expiry, utc_now
from raftkv.trace import CertificateRefused, CertificatesRead, Emit

Stamp = tuple[int, int, int]
T = TypeVar("T")


class Renewed(Generic[T]):
    """What was made from files (a context, or some), made anew when one of them has changed since.

    It is asked for at each handshake, as etcd reads its files then; looking at them costs some microseconds.
    Files that are of no use are told of, and the old ones serve on.
    """

    def __init__(self, make: Callable[[], T], paths: Sequence[str], emit: Emit) -> None:
        """``make`` reads the files at ``paths``. Raises ConfigError."""
        self._make = make
        self._paths = paths
        self._emit = emit
        self._stamps = self._look()
        self._made = make()
        self._warn()

    def __call__(self) -> T:
        """Return it as the files are now."""
        stamps = self._look()
        if stamps != self._stamps:
            self._stamps = stamps  # before they are read: what changes meanwhile is seen next time
            try:
                self._made = self._make()
            except ConfigError as error:
                self._emit(CertificateRefused(f"{error}; the old one serves on"))
            else:
                self._emit(CertificatesRead(", ".join(self._paths)))
                self._warn()
        return self._made

    def _look(self) -> list[Stamp]:
        return [_stamp(path) for path in self._paths]

    def _warn(self) -> None:
        """Tell of what is over. It keeps no member from starting: the next is read at once."""
        for path in self._paths:
            if problem := expiry(path, utc_now()):
                self._emit(CertificateRefused(problem))


def _stamp(path: str) -> Stamp:
    try:
        found = Path(path).stat()
    except OSError:
        return 0, 0, 0
    return found.st_ino, found.st_size, found.st_mtime_ns
