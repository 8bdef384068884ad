"""Watch fan-out compared with etcd, and the memory of an idle watch.

    .venv/bin/python bench/watch.py [--watchers N] [--rate R] [--seconds S] [--members M] [--rounds K]
    .venv/bin/python bench/watch.py --idle [--watchers N] [--json]
    .venv/bin/python bench/watch.py --fleet [--watchers N] [--baseline DIR] [--value-bytes B] [--prev-kv]

The first form alternates between new raftkv and etcd clusters for K rounds. N streams on one member watch all
keys over the JSON gateway, while another process sends it R puts per second. The report gives total events
per second and the lag from sending a put to reading its event (p50, p99), for the round with the median ratio
of events. A round is valid only if every watcher got exactly one event per put.

The second form measures one raftkv member's memory before and with N idle watches: 100 per stream, as
multiplexing clients create them, and one per stream, as plain HTTP clients do.

The third form has 200 and then 1,000 gRPC clients watch one prefix at a follower, each on a connection of its
own, while 64 writers put 2,000 keys under it through the leader. It reports that follower's CPU time per
event and its memory, the longest delay of a bystander's watch on another key, and the slowest put and
keepalive there. Each figure is the median of the rounds, which alternate between new clusters of three
members. A round ends when the fleet has every event, or after 30 seconds.
"""

import argparse
import json
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import fleet
from loads import background_load, load_keys
from systems import (
    ROOT,
    BenchError,
    Member,
    System,
    add_comparison_arguments,
    find_etcd,
    median_round,
    new_parser,
    run,
    running,
)

WATCHERS = Path(__file__).with_name("watchers.py")
KEYS = 1000
IDLE_KINDS = {"100 on a stream": 100, "one on a stream": 1}
FLEETS = (200, 1000)
SETTLE_SECONDS = 3.0
SYSTEMS: tuple[System, ...] = ("raftkv", "etcd")


class Round(NamedTuple):
    """The results of one round. Lags are in milliseconds; events are summed over all watchers."""

    system: str
    puts: int
    events_per_second: float
    p50: float
    p99: float
    put_p99: float


class Watching:
    """The process with all the watchers."""

    def __init__(self, process: subprocess.Popen[str], out: Path) -> None:
        self._process = process
        self._out = out

    def stop(self) -> dict[str, Any]:
        """Stop the process and return its results."""
        self._process.send_signal(signal.SIGTERM)
        _, errors = self._process.communicate(timeout=60)
        if self._process.returncode:
            raise BenchError(f"the watchers failed: {errors.strip()}")
        seen: dict[str, Any] = json.loads(self._out.read_text(encoding="utf-8"))
        return seen


@contextmanager
def watching(member: Member, watchers: int, directory: Path, each: int = 1) -> Iterator[Watching]:
    """Watch all keys during the block, with ``each`` watches per stream."""
    out = directory / "watchers"
    command = [sys.executable, str(WATCHERS), member.url, "--watchers", str(watchers), "--each", str(each)]
    command += ["--out", str(out)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            if process.stdout.readline() != "ready\n":
                _, errors = process.communicate()
                raise BenchError(f"the watchers failed: {errors.strip()}")
            yield Watching(process, out)
        finally:
            process.kill()


def fan_out(system: System, directory: Path, arguments: argparse.Namespace) -> Round:
    with running(system, directory / system, arguments.members) as cluster:
        member = cluster.leader()
        load_keys(member.url, 0, KEYS)
        with watching(member, arguments.watchers, directory) as watchers:
            with background_load(member.url, KEYS, arguments.rate, arguments.seconds, stamp=True) as load:
                puts = load.result()
            if puts.failed:
                raise BenchError(f"{system}: {puts.failed} puts failed")
            seen = watchers.stop()
    count = len(puts.puts)
    wrong = [events for events in seen["events"] if events != count]
    if wrong:
        raise BenchError(
            f"{system}: {len(wrong)} watchers got {min(wrong)} to {max(wrong)} events of {count}"
        )
    lags = sorted(seen["lags"])
    return Round(
        system,
        count,
        sum(seen["events"]) / (seen["last"] - seen["first"]),
        1000 * lags[len(lags) // 2],
        1000 * lags[int(0.99 * len(lags))],
        puts.quantile(0.99),
    )


def measure(directory: Path, arguments: argparse.Namespace) -> dict[str, Any]:
    find_etcd()  # fail before the first round
    rounds = [fan_out(system, directory, arguments) for _ in range(arguments.rounds) for system in SYSTEMS]
    pairs = zip(rounds[1::2], rounds[::2], strict=True)
    theirs, ours, _ = median_round(pairs, lambda one: one.events_per_second)
    ratios = {name: getattr(ours, name) / getattr(theirs, name) for name in Round._fields[2:]}
    return {
        "rounds": [r._asdict() for r in rounds],
        "median": [ours._asdict(), theirs._asdict()],
        "ratios": ratios,
    }


def measure_idle(directory: Path, watchers: int) -> dict[str, Any]:
    found = {name: idle_bytes(directory, watchers, each) for name, each in IDLE_KINDS.items()}
    return {"watchers": watchers, "bytes_each": found}


def idle_bytes(directory: Path, watchers: int, each: int) -> float:
    """Return the memory that a member takes for each idle watch, with ``each`` of them on a stream."""
    with running("raftkv", directory / "idle", 1) as cluster:
        member = cluster.members[0]
        time.sleep(SETTLE_SECONDS)
        before = member.memory().anonymous
        with watching(member, watchers, directory, each):
            time.sleep(SETTLE_SECONDS)
            return (member.memory().anonymous - before) * 1e6 / watchers


def measure_fleets(directory: Path, arguments: argparse.Namespace) -> list[dict[str, Any]]:
    """Return a row of medians for each size of the fleet and each system."""
    find_etcd()  # fail before the first round
    compared: dict[str, tuple[System, Path]] = {"raftkv": ("raftkv", ROOT), "etcd": ("etcd", ROOT)}
    if arguments.baseline is not None:
        compared["baseline"] = "raftkv", arguments.baseline
    rows = []
    for clients in [arguments.watchers] if arguments.watchers else FLEETS:
        load = fleet.Load(clients, arguments.puts, arguments.value_bytes, arguments.prev_kv)
        rounds: dict[str, list[fleet.Result]] = {name: [] for name in compared}
        for _ in range(arguments.rounds):
            for name, (system, checkout) in compared.items():
                with running(system, directory / name, 3, checkout=checkout) as cluster:
                    rounds[name].append(fleet.measure(cluster.leader(), cluster.follower(), load))
        for name, results in rounds.items():
            medians = fleet.Result(*map(statistics.median, zip(*results, strict=True)))
            rows.append({"clients": clients, "system": name, **medians._asdict()})
    return rows


def print_fleets(rows: list[dict[str, Any]]) -> None:
    print("clients  system    arrived  CPU µs/event  delay s  put s  keepalive s     MB  puts/s")
    for row in rows:
        print(
            f"{row['clients']:>7}  {row['system']:8}{row['arrived']:>9.0%}"
            f"{row['microseconds_per_event']:>14.1f}{row['delay']:>9.2f}{row['slowest_put']:>7.2f}"
            f"{row['slowest_keepalive']:>13.2f}{row['megabytes']:>7.0f}{row['puts_per_second']:>8.0f}"
        )


def print_rounds(result: dict[str, Any], arguments: argparse.Namespace) -> None:
    print(f"{arguments.watchers} watchers, {arguments.rate:g} puts/s, {arguments.members} members\n")
    print(f"{'':10}{'puts':>8}{'events/s':>12}{'lag p50 ms':>12}{'lag p99 ms':>12}{'put p99 ms':>12}")
    for row in result["median"]:
        print(
            f"{row['system']:10}{row['puts']:>8}{row['events_per_second']:>12.0f}"
            f"{row['p50']:>12.2f}{row['p99']:>12.2f}{row['put_p99']:>12.2f}"
        )
    for name, ratio in result["ratios"].items():
        print(f"ratio of raftkv to etcd, {name}: {ratio:.2f}")


def parse_arguments() -> argparse.Namespace:
    parser = new_parser(__doc__)
    parser.add_argument("--watchers", type=int, help="streams (default: 100; 10,000 with --idle)")
    parser.add_argument("--rate", type=float, default=1000.0, help="puts a second (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=10.0, help="per round (default %(default)s)")
    parser.add_argument("--members", type=int, default=1, help="per cluster (default %(default)s)")
    add_comparison_arguments(parser, has_workloads=False)
    form = parser.add_mutually_exclusive_group()
    form.add_argument("--idle", action="store_true", help="measure the memory of idle watches instead")
    form.add_argument("--fleet", action="store_true", help="measure many clients on one prefix instead")
    parser.add_argument("--puts", type=int, default=2000, help="with --fleet (default %(default)s)")
    parser.add_argument("--value-bytes", type=int, default=100, help="with --fleet (default %(default)s)")
    parser.add_argument("--prev-kv", action="store_true", help="with --fleet: watch previous values too")
    parser.add_argument("--json", action="store_true", help="print JSON")
    arguments = parser.parse_args()
    if arguments.baseline is not None and not arguments.fleet:
        parser.error("--baseline needs --fleet")
    if arguments.watchers is None and not arguments.fleet:
        arguments.watchers = 10_000 if arguments.idle else 100
    return arguments


def main(directory: Path, arguments: argparse.Namespace) -> None:
    result: Any
    if arguments.fleet:
        result = measure_fleets(directory, arguments)
    elif arguments.idle:
        result = measure_idle(directory, arguments.watchers)
    else:
        result = measure(directory, arguments)
    if arguments.json:
        print(json.dumps(result, indent=2))
    elif arguments.fleet:
        print_fleets(result)
    elif arguments.idle:
        for name, each in result["bytes_each"].items():
            print(f"{result['watchers']} idle watches, {name}: {each:.0f} bytes each")
    else:
        print_rounds(result, arguments)


if __name__ == "__main__":
    run(main, parse_arguments())
