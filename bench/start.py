"""Compares the start of one member and of some commands with that of etcd and etcdctl.

Each round takes one system and then the other. It starts a member in an empty directory, for raftkv with
``raftkv-etcd``, polls a linearizable read every 10 ms, and writes a key. Then it runs each command against
that member; etcdctl must be beside etcd. A row shows the round with the median ratio. etcd waits for a random
part of its election timeout, so use many rounds. ``--baseline`` puts another checkout of raftkv in etcd's
place.
"""

import argparse
import compileall
import shutil
import subprocess
import sys
import time
from pathlib import Path

from generator import children_cpu_seconds
from systems import (
    ROOT,
    BenchError,
    Member,
    System,
    add_comparison_arguments,
    environment,
    find_etcd,
    median_round,
    new_parser,
    run,
    versions,
)

COMMANDS = ("put key value", "get key", "snapshot save backup")
ROWS = (
    "CPU time until the first read, s",
    "time until the first write, s",
    *(f"CPU time of `{words}`, s" for words in COMMANDS),
)


class Replacement(Member):
    """A member that runs as ``raftkv-etcd`` if it is not etcd."""

    def program(self) -> list[str]:
        code = "from raftkv.cli.etcd import main; main()"
        return super().program() if self.system == "etcd" else [sys.executable, "-P", "-c", code]


def command_cpu_seconds(member: Member, checkout: Path, words: str) -> float:
    is_etcd = member.system == "etcd"
    program = [str(Path(find_etcd()).with_name("etcdctl"))] if is_etcd else [sys.executable, "-m", "raftkv"]
    command, before = [*program, "--endpoints", member.url, *words.split()], children_cpu_seconds()
    done = subprocess.run(
        command, cwd=member.directory, env=environment(checkout), capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise BenchError(f"{member.system}: {words} failed: {done.stderr.strip()}")
    return children_cpu_seconds() - before


def start(system: System, checkout: Path, directory: Path) -> list[float]:
    member = Replacement(system, "n1", directory, checkout)
    begin = time.perf_counter()
    try:
        member.start([member.config], ())
        member.wait_readable()
        cpu = member.cpu_seconds()
        member.post("/v3/kv/put", {"key": "a2V5"})
        seconds = time.perf_counter() - begin
        return [cpu, seconds, *(command_cpu_seconds(member, checkout, words) for words in COMMANDS)]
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
        print(f"| {name} | {theirs:.3f} | {ours:.3f} | {' | '.join(ratios)} |")
    print(f"\n{versions(options.baseline)}")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    add_comparison_arguments(parser, rounds=21, has_workloads=False)
    run(main, parser.parse_args())
