"""The fuzz targets, and their regression inputs."""

from collections.abc import Iterator
from pathlib import Path

from tests.tools.fuzz import clients, etcd_backups, files, peers
from tests.tools.fuzz.target import Target

TARGETS: dict[str, Target] = {
    target.name: target
    for target in (*clients.TARGETS, *peers.TARGETS, *files.TARGETS, *etcd_backups.TARGETS)
}

REGRESSIONS = Path(__file__).parent / "regressions"
"""Has a directory per target, with one input per file."""


def regressions(target: Target) -> Iterator[Path]:
    """Yield the files of the inputs on which this decoder once failed."""
    yield from sorted((REGRESSIONS / target.name).glob("*"))
