"""Measure what the fixture ``raftkv_url`` costs per test: python bench/fixture.py."""

import statistics
import time

from raftkv.server import EmbeddedMember

RUNS = 30


def main() -> None:
    cpu, wall = [], []
    for _ in range(RUNS + 1):
        began = time.process_time(), time.perf_counter()
        with EmbeddedMember():
            pass
        cpu.append(time.process_time() - began[0])
        wall.append(time.perf_counter() - began[1])
    for name, (_, *seconds) in {"CPU time": cpu, "wall time": wall}.items():
        print(f"{name}: median {statistics.median(seconds) * 1000:.0f} ms, max {max(seconds) * 1000:.0f} ms")


if __name__ == "__main__":
    main()
