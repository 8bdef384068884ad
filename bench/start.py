"""Compares the start of one member, by ``raftkv-etcd`` in an empty directory, with etcd's.

Each round starts one system and then the other, polls a linearizable read every 10 ms, and then writes a key.
A row shows the round with the median ratio. etcd waits for a random part of its election timeout, so use many
rounds. ``--baseline`` puts another checkout of raftkv in etcd's place.
"""

import argparse
import compileall
import shutil
import sys
import time
from pathlib import Path

from systems import ROOT, Member, System, add_comparison_arguments, median_round, new_parser, run, versions

ROWS = ("CPU time until the first read, s", "time until the first write, s")


class Replacement(Member):
    """A member that runs as ``raftkv-etcd`` if it is not etcd."""

    def program(self) -> list[str]:
        code = "from raftkv.cli.etcd import main; main()"
        return super().program() if self.system == "etcd" else [sys.executable, "-P", "-c", code]


def start(system: System, checkout: Path, directory: Path) -> tuple[float, float]:
    member = Replacement(system, "n1", directory, checkout)
    begin = time.perf_counter()
    try:
        member.start([member.config], ())
        member.wait_readable()
        cpu = member.cpu_seconds()
        member.post("/v3/kv/put", {"key": "a2V5"})
        return cpu, time.perf_counter() - begin
    finally:
        member.kill()
        shutil.rmtree(directory)


def main(directory: Path, options: argparse.Namespace) -> None:
    sides = [("raftkv", options.baseline) if options.baseline else ("etcd", ROOT), ("raftkv", ROOT)]
    for _, checkout in sides:
        compileall.compile_dir(checkout / "raftkv", quiet=2)  # as an installer does
    rounds = [[start(*side, directory / "n1") for side in sides] for _ in range(options.rounds)]
    print(f"| | {'baseline' if options.baseline else 'etcd'} | raftkv | ratio | (rounds) |")
    print(f"| --- |{' ---: |' * 4}")
    for place, name in enumerate(ROWS):
        theirs, ours, ratios = median_round([(one[place], other[place]) for one, other in rounds])
        print(f"| {name} | {theirs:.2f} | {ours:.2f} | {' | '.join(ratios)} |")
    print(f"\n{versions(options.baseline)}")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    add_comparison_arguments(parser, rounds=21, has_workloads=False)
    run(main, parser.parse_args())
