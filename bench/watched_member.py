"""Runs ``raftkv`` and logs each garbage collection as a line: generation, milliseconds.

    python bench/watched_member.py FILE serve --name ...

Times are CPU time, so other load on the machine does not count. Collections of generation 0 below one
millisecond are omitted. With ``BENCH_TIME_LOOP=1``, each long event-loop iteration is logged too, as "loop"
and its milliseconds.
"""

import asyncio
import gc
import os
import sys
from pathlib import Path
from time import thread_time
from typing import TextIO

from raftkv.cli.main import main
from raftkv.server.node.node import Node

MIN_PAUSE_MS = 1.0
LONG_ITERATION_MS = 5.0
PROBE_SECONDS = 0.001


class Pauses:
    """A ``gc`` callback that logs the duration of collections."""

    def __init__(self, file: TextIO) -> None:
        self._file = file
        self._began = 0.0

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if phase == "start":
            self._began = thread_time()
            return
        took = (thread_time() - self._began) * 1000
        if took >= MIN_PAUSE_MS or info["generation"]:
            self._file.write(f"{info['generation']} {took:.3f}\n")
            self._file.flush()


def time_loop(file: TextIO) -> None:
    """Record the CPU time between two runs of a short timer: no step, timed or not, is longer than that."""
    run = Node.run

    def probe(before: float) -> None:
        now = thread_time()
        if (took := (now - before) * 1000) >= LONG_ITERATION_MS:
            file.write(f"loop {took:.3f}\n")
            file.flush()
        asyncio.get_running_loop().call_later(PROBE_SECONDS, probe, now)

    async def probed(node: Node) -> None:
        probe(thread_time())
        await run(node)

    Node.run = probed  # type: ignore[method-assign, assignment]


if __name__ == "__main__":
    with Path(sys.argv.pop(1)).open("a", encoding="ascii") as pauses:
        gc.callbacks.append(Pauses(pauses))
        if os.environ.get("BENCH_TIME_LOOP"):
            time_loop(pauses)
        sys.exit(main())
