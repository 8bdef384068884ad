"""Compares raftkv and etcd with two replicated stores that give weaker guarantees.

    .venv/bin/python bench/others.py [--rounds K] [--seconds S] [--antietcd FILE] [--folder DIR]

All clusters have three members and run side by side. Each workload goes to each leader in turn, and a figure
is the median over the rounds.

- antietcd (Node, `npm install antietcd`) implements part of etcd's JSON API and gets the same requests. It
  keeps its data in memory and writes all of it to disk every half second, as its README suggests, so a power
  failure can lose an acknowledged put. Puts that it refuses when busy are not counted. It skips puts that
  change nothing, so every put here has a new value. It runs with ``--stale_read 0``, which makes reads
  linearizable according to its README.
- PySyncObj (Python, `pip install pysyncobj`) has no server. Its ``ReplDict`` is written from inside the
  leader's process, so its figures include no HTTP. Its journal is not fsynced. A read is a local dict lookup
  on any member, and is not measured.

A store that is not installed gets no column. Exit codes: 0 measured, even if a store could not run some
workload; 1 the run is invalid; 2 wrk is missing.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from importlib.util import find_spec
from itertools import count, product
from pathlib import Path
from statistics import median
from typing import NamedTuple

import generator
from loads import load_keys
from put import fsync_loop
from systems import BenchError, Cluster, System, running, unwind_on_signals

from raftkv.lab.cluster import free_ports

SYSTEMS: tuple[System, ...] = ("etcd", "raftkv")
MEMBERS = 3
KEYS = 1000
VALUE_BYTES = 256
WARM_UP_SECONDS = 2
START_SECONDS = 60.0
PYSYNCOBJ_MEMBER = Path(__file__).with_name("pysyncobj_member.py")

GUARANTEES = {
    "synced before it is acknowledged": {"etcd": "yes", "raftkv": "yes", "antietcd": "no", "PySyncObj": "no"},
    "reads are linearizable": {"etcd": "yes", "raftkv": "yes", "antietcd": "yes", "PySyncObj": "no"},
}


class Workload(NamedTuple):
    """One row of the table: a kind of request (see requests.lua), and how many are in flight."""

    kind: str
    in_flight: int

    @property
    def name(self) -> str:
        return f"{NAMES[self.kind]}, {self.in_flight}"


NAMES = {"fresh": "put", "range": "range of a key"}
WORKLOADS = (*(Workload("fresh", in_flight) for in_flight in (1, 16, 64, 256)), Workload("range", 64))

RunLoad = Callable[[Workload, int], float]
"""Runs a workload on a store for some seconds and returns requests per second. Raises BenchError."""


def over_http(leader: Callable[[], str], *, strict: bool = True) -> RunLoad:
    """Fill the store whose leader's URL ``leader`` returns, and return a function that loads it.

    Without ``strict``, refused requests are not counted, and filling is retried until it succeeds.
    """
    deadline = time.monotonic() + START_SECONDS
    while True:
        try:
            load_keys(leader(), 0, KEYS)
            break
        except BenchError:
            if strict or time.monotonic() > deadline:
                raise
    seeds = count(1)  # a new seed for each run, because antietcd skips unchanged values

    def run_load(work: Workload, seconds: int) -> float:
        return generator.load(
            [leader()],
            work.kind,
            work.in_flight,
            seconds,
            value=VALUE_BYTES,
            keys=KEYS,
            seed=next(seeds),
            strict=strict,
        ).rate

    return run_load


def leader_url(cluster: Cluster) -> str:
    return cluster.leader().url


@contextmanager
def processes(commands: Sequence[Sequence[str]]) -> Iterator[list["subprocess.Popen[str]"]]:
    """Run the commands, and kill them when the block exits."""
    with ExitStack() as stack:
        started = []
        for command in commands:
            process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                text=True,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            started.append(process)
        yield started


@contextmanager
def antietcd(program: Path, directory: Path) -> Iterator[RunLoad]:
    ports = free_ports(MEMBERS)
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    cluster = ",".join(f"n{number}={url}" for number, url in enumerate(urls))
    flags = ["--ip", "127.0.0.1", "--cluster_key", "bench", "--cluster", cluster]
    # With the default replication timeout of one second, a busy machine causes elections.
    flags += ["--persist_interval", "500", "--stale_read", "0", "--replication_timeout", "10000"]
    commands = [
        [
            *("node", str(program), *flags, "--port", str(port)),
            *("--node_id", f"n{number}", "--data", str(directory / f"antietcd{number}.gz")),
        ]
        for number, port in enumerate(ports)
    ]
    with processes(commands):
        yield over_http(lambda: antietcd_leader(urls), strict=False)


def antietcd_leader(urls: Sequence[str]) -> str:
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        for url in urls:
            if leads_antietcd(url):
                return url
        time.sleep(0.2)
    raise BenchError("antietcd elected no leader that all members follow")


def leads_antietcd(url: str) -> bool:
    """Return whether this member is the leader and all members follow it."""
    request = urllib.request.Request(
        url + "/v3/maintenance/status", b"{}", {"Content-Type": "application/json"}
    )
    try:
        with urllib.request.urlopen(request, timeout=2) as reply:
            status = json.load(reply)
    except OSError:
        return False
    return status.get("raftState") == "leader" and len(status["followers"]) == MEMBERS


@contextmanager
def pysyncobj(directory: Path) -> Iterator[RunLoad]:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(MEMBERS)]
    commands = [
        [
            *(sys.executable, str(PYSYNCOBJ_MEMBER), str(directory / f"pysyncobj{number}"), own),
            *(address for address in addresses if address != own),
        ]
        for number, own in enumerate(addresses)
    ]
    with processes(commands) as members:
        told = [line_of(member) for member in members]
        leader = members[addresses.index(told[-1])]

        def run_load(work: Workload, seconds: int) -> float:
            if work.kind != "fresh":
                raise BenchError("reads are local dict lookups and are not measured")
            assert leader.stdin is not None
            leader.stdin.write(f"{work.in_flight} {KEYS} {seconds}\n")
            leader.stdin.flush()
            return float(line_of(leader))

        yield run_load


def line_of(process: "subprocess.Popen[str]") -> str:
    assert process.stdout is not None
    if line := process.stdout.readline().strip():
        return line
    raise BenchError(f"PySyncObj exited with code {process.wait()}")


def measure(stores: dict[str, RunLoad], rounds: int, seconds: int) -> dict[tuple[Workload, str], list[float]]:
    """Return the rate of each workload on each store, for the rounds in which it succeeded."""
    rates: dict[tuple[Workload, str], list[float]] = {key: [] for key in product(WORKLOADS, stores)}
    for run_load in stores.values():
        with suppress(BenchError):  # a failing store is reported below
            run_load(Workload("fresh", 64), WARM_UP_SECONDS)
    for number, work in product(range(rounds), WORKLOADS):
        # Alternate the order, so that no store always runs in another's aftermath.
        for name in stores if number % 2 else reversed(stores):
            try:
                rates[work, name].append(stores[name](work, seconds))
            except BenchError as error:
                print(f"{name}, {work.name}: {error}", file=sys.stderr)
    return rates


def markdown(
    rates: dict[tuple[Workload, str], list[float]], names: Sequence[str], rounds: int
) -> Iterator[str]:
    """Yield the lines of a table."""
    yield f"| a second, at a time | {' | '.join(names)} |"
    yield f"| --- |{' ---: |' * len(names)}"
    for work in WORKLOADS:
        yield f"| {work.name} | {' | '.join(cell(rates[work, name], rounds) for name in names)} |"
    for promise, kept in GUARANTEES.items():
        yield f"| {promise} | {' | '.join(kept[name] for name in names)} |"


def cell(rates: Sequence[float], rounds: int) -> str:
    if not rates:
        return "-"
    return f"{median(rates):,.0f}" + f" ({len(rates)} of {rounds} rounds)" * (len(rates) < rounds)


def parse_arguments() -> argparse.Namespace:
    summary = (__doc__ or "").partition("\n")[0]
    parser = argparse.ArgumentParser(description=summary, allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=3, metavar="K", help="default: 3")
    parser.add_argument(
        "--seconds", type=int, default=5, metavar="S", help="duration of each run (default: 5)"
    )
    parser.add_argument(
        "--antietcd",
        type=Path,
        default=Path("node_modules/antietcd/antietcd-app.js"),
        metavar="FILE",
        help="its program (default: %(default)s)",
    )
    parser.add_argument(
        "--folder", type=Path, default=Path.cwd(), metavar="DIR", help="directory for the data (default: .)"
    )
    arguments = parser.parse_args()
    if arguments.rounds < 1 or arguments.seconds < 1:
        parser.error("--rounds and --seconds must be at least 1")
    if shutil.which("wrk") is None:
        parser.error(generator.MISSING)
    return arguments


def main() -> int:
    arguments = parse_arguments()
    missing = []
    try:
        with ExitStack() as stack:
            directory = Path(
                stack.enter_context(
                    tempfile.TemporaryDirectory(prefix=".raftkv-bench-", dir=arguments.folder)
                )
            )
            disk = fsync_loop(directory).rate
            stores: dict[str, RunLoad] = {}
            for system in SYSTEMS:
                cluster = stack.enter_context(running(system, directory / system, MEMBERS))
                stores[system] = over_http(partial(leader_url, cluster))
            if shutil.which("node") and arguments.antietcd.is_file():
                stores["antietcd"] = stack.enter_context(antietcd(arguments.antietcd, directory))
            else:
                missing.append(
                    "antietcd is missing: install Node, then `npm install antietcd` (or --antietcd FILE)"
                )
            if find_spec("pysyncobj"):
                stores["PySyncObj"] = stack.enter_context(pysyncobj(directory))
            else:
                missing.append("PySyncObj is missing: `pip install pysyncobj`")
            rates = measure(stores, arguments.rounds, arguments.seconds)
    except (BenchError, OSError) as error:
        print(f"others.py: {error}", file=sys.stderr)
        return 1
    print("\n".join(markdown(rates, list(stores), arguments.rounds)))
    print(f"\nPlain fsync loop before the run: {disk:,.0f} per second.", *missing, sep="\n")
    return 0


if __name__ == "__main__":
    unwind_on_signals()
    raise SystemExit(main())
