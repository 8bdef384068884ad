"""CPU time, longest step and extra memory of writing a backup in etcd's format. Linux only.

python -m bench.etcd_backup [KEYS] [FILE]

The store is compacted and its keys were written in scattered order, so that all of them have to be sorted.
"""

import gc
import os
import sys
import tempfile
from pathlib import Path
from time import thread_time

from raftkv.schema.kv import CompactionRequest
from raftkv.server.etcd_format.writer import EtcdView
from raftkv.server.state.machine import Machine

VALUE = bytes(100)
STRIDE = 15_485_863
"""A prime above any number of keys: its multiples visit every revision once."""


def filled(keys: int) -> Machine:
    """Return a state machine with ``keys`` keys."""
    machine = Machine()
    for first in range(0, keys, 1000):  # in batches: large freed lists would hide later allocations
        numbers = range(first, min(first + 1000, keys))
        names = [b"/registry/%09d" % number for number in numbers]
        revisions = (2 + number * STRIDE % keys for number in numbers)
        versions = [(at, 0, at, 1, 0, name, VALUE) for at, name in zip(revisions, names, strict=True)]
        machine.store.table.load(names, versions)
    machine.store.revision = keys + 2
    machine.store.compact(CompactionRequest(keys + 2))
    gc.collect()
    gc.freeze()
    return machine


def resident_bytes() -> int:
    """Return the resident memory of this process."""
    return int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1]) * os.sysconf("SC_PAGE_SIZE")


def main() -> None:
    """Write one backup, to FILE if that is given, and print the figures."""
    machine = filled(int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000)
    before = peak = resident_bytes()
    steps = []
    with Path(sys.argv[2]).open("wb") if len(sys.argv) > 2 else tempfile.TemporaryFile() as file:
        begin = thread_time()
        for offset, data in EtcdView(machine).writes():
            steps.append(thread_time() - begin)
            if data:
                file.seek(offset)
                file.write(data)
                peak = max(peak, resident_bytes())
            begin = thread_time()
        size = file.seek(0, os.SEEK_END)
    sys.stdout.write(
        f"file {size / 1e6:.0f} MB, CPU {sum(steps):.1f} s, longest step {max(steps) * 1e3:.1f} ms, "
        f"extra memory {(peak - before) / 1e6:.0f} MB\n"
    )


if __name__ == "__main__":
    main()
