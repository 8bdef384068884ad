"""Two replicated stores in Node and Python that promise less, beside etcd and raftkv: for scale.

    .venv/bin/python bench/others.py [--rounds K] [--seconds S] [--antietcd FILE] [--folder DIR]

Three members of each run at once on this machine, and get each load in turns; a figure is the median over the
rounds. All load goes to the leader.

- antietcd (Node, `npm install antietcd`) speaks a part of etcd's JSON API and is asked as the first two are.
  It keeps all data in memory and writes the whole of it to disk every half second, as its README proposes:
  an acknowledged put can be lost when the machines stop. Puts that it refuses, as it does when busy, don't
  count. It neither replicates nor writes a put that changes nothing, so each put here has another value.
  Its README calls reads linearizable with ``--stale_read 0``, which it gets.
- PySyncObj (Python, `pip install pysyncobj`) has no server: its ``ReplDict`` is set from within the process
  of its leader, so there is no HTTP in its figures. Its journal is not synced. A read looks into the dict of
  the own process, whoever leads: nothing to compare with a request.

What is not installed gets no column. Exit codes: 0 measured, also where one of them could not do some of the
work; 1 the run says nothing; 2 wrk is missing.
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

PROMISES = {
    "synced before it is acknowledged": {"etcd": "yes", "raftkv": "yes", "antietcd": "no", "PySyncObj": "no"},
    "reads are linearizable": {"etcd": "yes", "raftkv": "yes", "antietcd": "yes", "PySyncObj": "no"},
}


class Work(NamedTuple):
    """One row: a kind of request (see requests.lua), and how many are under way at a time."""

    kind: str
    at_once: int

    @property
    def name(self) -> str:
        return f"{NAMES[self.kind]}, {self.at_once}"


NAMES = {"fresh": "put", "range": "range of a key"}
WORKS = (*(Work("fresh", at_once) for at_once in (1, 16, 64, 256)), Work("range", 64))

Ask = Callable[[Work, int], float]
"""Gives a store this work for so many seconds; returns how much was done a second. Raises BenchError."""


def over_http(leader: Callable[[], str], *, strict: bool = True) -> Ask:
    """Fill the store whose ``leader`` is at that URL, and return how to ask it.

    If not ``strict``, it may refuse requests: they don't count, and filling goes on until all keys are there.
    """
    deadline = time.monotonic() + START_SECONDS
    while True:
        try:
            load_keys(leader(), 0, KEYS)
            break
        except BenchError:
            if strict or time.monotonic() > deadline:
                raise
    seeds = count(1)  # the same for all, and another for each load: values that are there are no work

    def ask(work: Work, seconds: int) -> float:
        return generator.load(
            [leader()],
            work.kind,
            work.at_once,
            seconds,
            value=VALUE_BYTES,
            keys=KEYS,
            seed=next(seeds),
            strict=strict,
        ).rate

    return ask


def leader_url(cluster: Cluster) -> str:
    return cluster.leader().url


@contextmanager
def processes(commands: Sequence[Sequence[str]]) -> Iterator[list["subprocess.Popen[str]"]]:
    """Run these until the end of the block."""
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
def antietcd(program: Path, folder: Path) -> Iterator[Ask]:
    ports = free_ports(MEMBERS)
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    cluster = ",".join(f"n{number}={url}" for number, url in enumerate(urls))
    flags = ["--ip", "127.0.0.1", "--cluster_key", "bench", "--cluster", cluster]
    # With its own time-out for followers, a second, a slow moment of the machine brings elections.
    flags += ["--persist_interval", "500", "--stale_read", "0", "--replication_timeout", "10000"]
    commands = [
        [
            *("node", str(program), *flags, "--port", str(port)),
            *("--node_id", f"n{number}", "--data", str(folder / f"antietcd{number}.gz")),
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
    raise BenchError("antietcd has no leader that all follow")


def leads_antietcd(url: str) -> bool:
    """Whether this member leads all others."""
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
def pysyncobj(folder: Path) -> Iterator[Ask]:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(MEMBERS)]
    commands = [
        [
            *(sys.executable, str(PYSYNCOBJ_MEMBER), str(folder / f"pysyncobj{number}"), own),
            *(address for address in addresses if address != own),
        ]
        for number, own in enumerate(addresses)
    ]
    with processes(commands) as members:
        told = [line_of(member) for member in members]
        leader = members[addresses.index(told[-1])]

        def ask(work: Work, seconds: int) -> float:
            if work.kind != "fresh":
                raise BenchError("a read is no request: it looks into a dict of the own process")
            assert leader.stdin is not None
            leader.stdin.write(f"{work.at_once} {KEYS} {seconds}\n")
            leader.stdin.flush()
            return float(line_of(leader))

        yield ask


def line_of(process: "subprocess.Popen[str]") -> str:
    assert process.stdout is not None
    if line := process.stdout.readline().strip():
        return line
    raise BenchError(f"PySyncObj ended with {process.wait()}")


def measure(stores: dict[str, Ask], rounds: int, seconds: int) -> dict[tuple[Work, str], list[float]]:
    """Return what each store did of each work a second, in the rounds in which it could do it."""
    rates: dict[tuple[Work, str], list[float]] = {key: [] for key in product(WORKS, stores)}
    for ask in stores.values():
        with suppress(BenchError):  # who can't do it fails again below
            ask(Work("fresh", 64), WARM_UP_SECONDS)
    for number, work in product(range(rounds), WORKS):
        # who comes first changes, lest one always finds the machine as the other left it
        for name in stores if number % 2 else reversed(stores):
            try:
                rates[work, name].append(stores[name](work, seconds))
            except BenchError as error:
                print(f"{name}, {work.name}: {error}", file=sys.stderr)
    return rates


def markdown(rates: dict[tuple[Work, str], list[float]], names: Sequence[str], rounds: int) -> Iterator[str]:
    """Yield the lines of a table."""
    yield f"| a second, at a time | {' | '.join(names)} |"
    yield f"| --- |{' ---: |' * len(names)}"
    for work in WORKS:
        yield f"| {work.name} | {' | '.join(cell(rates[work, name], rounds) for name in names)} |"
    for promise, kept in PROMISES.items():
        yield f"| {promise} | {' | '.join(kept[name] for name in names)} |"


def cell(rates: Sequence[float], rounds: int) -> str:
    if not rates:
        return "-"
    return f"{median(rates):,.0f}" + f" ({len(rates)} of {rounds} rounds)" * (len(rates) < rounds)


def parse_arguments() -> argparse.Namespace:
    summary = (__doc__ or "").partition("\n")[0]
    parser = argparse.ArgumentParser(description=summary, allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=3, metavar="K", help="default: 3")
    parser.add_argument("--seconds", type=int, default=5, metavar="S", help="of each load (default: 5)")
    parser.add_argument(
        "--antietcd",
        type=Path,
        default=Path("node_modules/antietcd/antietcd-app.js"),
        metavar="FILE",
        help="its program (default: %(default)s)",
    )
    parser.add_argument(
        "--folder", type=Path, default=Path.cwd(), metavar="DIR", help="on the disk to use (default: here)"
    )
    arguments = parser.parse_args()
    if arguments.rounds < 1 or arguments.seconds < 1:
        parser.error("--rounds and --seconds have to be at least 1")
    if shutil.which("wrk") is None:
        parser.error(generator.MISSING)
    return arguments


def main() -> int:
    arguments = parse_arguments()
    missing = []
    try:
        with ExitStack() as stack:
            folder = Path(
                stack.enter_context(
                    tempfile.TemporaryDirectory(prefix=".raftkv-bench-", dir=arguments.folder)
                )
            )
            disk = fsync_loop(folder).rate
            stores: dict[str, Ask] = {}
            for system in SYSTEMS:
                cluster = stack.enter_context(running(system, folder / system, MEMBERS))
                stores[system] = over_http(partial(leader_url, cluster))
            if shutil.which("node") and arguments.antietcd.is_file():
                stores["antietcd"] = stack.enter_context(antietcd(arguments.antietcd, folder))
            else:
                missing.append(
                    "antietcd is not here: install Node, then `npm install antietcd` (or --antietcd FILE)"
                )
            if find_spec("pysyncobj"):
                stores["PySyncObj"] = stack.enter_context(pysyncobj(folder))
            else:
                missing.append("PySyncObj is not here: `pip install pysyncobj`")
            rates = measure(stores, arguments.rounds, arguments.seconds)
    except (BenchError, OSError) as error:
        print(f"others.py: {error}", file=sys.stderr)
        return 1
    print("\n".join(markdown(rates, list(stores), arguments.rounds)))
    print(f"\nA plain loop of synced writes, before: {disk:,.0f} a second.", *missing, sep="\n")
    return 0


if __name__ == "__main__":
    unwind_on_signals()
    raise SystemExit(main())
