"""Digests of source files, to tell whether the result of a long campaign is still current."""

from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path


def digest(files: Iterable[str]) -> str:
    """Return a digest of the files' contents, independent of their paths and order."""
    digests = (sha256(Path(name).read_bytes()).digest() for name in files if not name.startswith("<"))
    return sha256(b"".join(sorted(digests))).hexdigest()[:10]
