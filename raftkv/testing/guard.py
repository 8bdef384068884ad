"""Ends a test's members when the test's process is gone, whatever ended it.

A process of its own waits for the end of its input, a pipe that only the test's process holds. If there is a
cluster that runs in the folder then, nobody has closed it.
"""

import os
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from raftkv.lab.cluster import LocalCluster, LocalError
from raftkv.lab.cluster.launch import environment


def root_in(folder: Path) -> Path:
    """Return where the cluster is in a test's folder."""
    return folder / "cluster"


def start(folder: Path) -> "subprocess.Popen[bytes]":
    """Watch over a folder until what is returned gets a byte or the end of its input; then remove it."""
    return subprocess.Popen(  # noqa: S603 - this Python and this module
        [sys.executable, "-m", "raftkv.testing.guard", str(folder)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env=environment(os.environ),
        start_new_session=True,  # Ctrl-C in a terminal is for the test
    )


def main(folder: Path) -> None:
    """Wait, and clean up what is left."""
    sys.stdin.buffer.read(1)  # a word that all is done, or the end: a forked child may hold the pipe open
    with suppress(LocalError):  # there is none where the test did not get that far
        LocalCluster.open(root_in(folder)).down()
    shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
