"""Stands in for a test runner: starts members under a guardian, and waits to be killed.

    python -m tests.lab.cluster.worker DIRECTORY

It prints each member's pid and start time as one line of JSON.
"""

import json
import sys
from pathlib import Path

from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.platform.processes import Process
from tests.e2e.members import RAFTKV, Place, running
from tests.guardian import watching


def main(folder: Path) -> None:
    """Start both members and wait."""
    with watching():
        cluster = LocalCluster.open_or_create(folder / "cluster", 1, free_ports(2))
        cluster.up()
        place = Place.free(folder)
        with running(RAFTKV, place, [place]) as child:
            pids = [child.pid, *(member.pid for member in cluster.processes())]
            sys.stdout.write(json.dumps([Process.of(pid)[:2] for pid in pids]) + "\n")
            sys.stdout.flush()
            sys.stdin.read()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
