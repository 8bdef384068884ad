"""Watch fan-out compared with etcd, and the memory of an idle watch.

    .venv/bin/python bench/watch.py [--watchers N] [--rate R] [--seconds S] [--members M] [--rounds K]
    .venv/bin/python bench/watch.py --idle [--watchers N] [--json]

The first form alternates between new raftkv and etcd clusters for K rounds. N streams on one member watch all
keys over the JSON gateway, while another process sends it R puts per second. The report gives total events
per second and the lag from sending a put to reading its event (p50, p99), for the round with the median ratio
of events. A round is valid only if every watcher got exactly one event per put.

The second form measures one raftkv member's memory before and with N idle watches: 100 per stream, as
multiplexing clients create them, and one per stream, as plain HTTP clients do.
"""

import argparse
import json
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from loads import background_load, load_keys
from systems import BenchError, Member, System, find_etcd, median_round, new_parser, run, running

WATCHERS = Path(__file__).with_name("watchers.py")
KEYS = 1000
IDLE_KINDS = {"100 on a stream": 100, "one on a stream": 1}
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

    def __init__(self, process: "subprocess.Popen[str]", out: Path) -> None:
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
    parser.add_argument("--rounds", type=int, default=3, help="per system (default %(default)s)")
    parser.add_argument("--idle", action="store_true", help="measure the memory of idle watches instead")
    parser.add_argument("--json", action="store_true", help="print JSON")
    arguments = parser.parse_args()
    if arguments.watchers is None:
        arguments.watchers = 10_000 if arguments.idle else 100
    return arguments


def main(directory: Path, arguments: argparse.Namespace) -> None:
    result = measure_idle(directory, arguments.watchers) if arguments.idle else measure(directory, arguments)
    if arguments.json:
        print(json.dumps(result, indent=2))
    elif arguments.idle:
        for name, each in result["bytes_each"].items():
            print(f"{result['watchers']} idle watches, {name}: {each:.0f} bytes each")
    else:
        print_rounds(result, arguments)


if __name__ == "__main__":
    run(main, parse_arguments())
