"""``raftkv check perf`` and ``datascale``: etcdctl's load tests."""

import argparse
import statistics
import sys
from typing import NamedTuple

from raftkv.cli.admin.load import Load, Writes, drive
from raftkv.cli.endpoints import connect, endpoints, trust_of
from raftkv.cli.exits import Exit
from raftkv.cli.kv.forms import Facts, show
from raftkv.cli.kv.pairs import packed, revision_of
from raftkv.cli.output import say
from raftkv.cli.progress import Progress
from raftkv.cli.times import parse_seconds
from raftkv.client import SyncClient
from raftkv.client.keys import prefix_of
from raftkv.errors import ConfigError, RaftKvError

RESIDENT = "process_resident_memory_bytes"


class Model(NamedTuple):
    """One of etcdctl's load sizes: writes per second, clients, and the number of keys for ``datascale``."""

    rate: int
    clients: int
    keys: int


MODELS = {
    "s": Model(150, 50, 10_000),
    "m": Model(1000, 200, 100_000),
    "l": Model(8000, 500, 1_000_000),
    "xl": Model(15_000, 1000, 3_000_000),
}
WORDS = {True: "PASS", False: "FAIL"}
SHARE = 0.9
SLOWEST = 0.5
DEVIATION = 0.1
"""etcdctl's pass criteria for ``perf``: the fraction of the target rate to exceed, and two latency limits."""


def perf(arguments: argparse.Namespace) -> int:
    """Write at a fixed rate and report whether the cluster keeps up."""
    model, seconds = MODELS[arguments.load], parse_seconds(arguments.time)
    load = Load(
        _urls(arguments), arguments.prefix, 256, 1024, model.clients, rate=model.rate, seconds=seconds
    )._replace(tls=trust_of(arguments))
    with _Room(arguments), Progress(sys.stderr, None, seconds) as bar:
        writes, elapsed = drive(load, lambda gone: bar.show(int(gone), "seconds"))
    rate = len(writes.took) / elapsed
    slowest, deviation = max(writes.took), statistics.pstdev(writes.took)
    verdicts = [
        (
            rate > SHARE * model.rate,
            "Throughput is {0:.0f} writes/s",
            "Throughput too low: {0:.0f} writes/s",
            rate,
        ),
        (slowest <= SLOWEST, "Slowest request took {0:f}s", "Slowest request took too long: {0:f}s", slowest),
        (deviation <= DEVIATION, "Stddev is {0:f}s", "Stddev too high: {0:f}s", deviation),
    ]
    lines = [
        *_errors(writes),
        *(f"{WORDS[ok]}: {(good if ok else bad).format(n)}" for ok, good, bad, n in verdicts),
    ]
    passed = not writes.errors and all(verdict[0] for verdict in verdicts)
    facts = {
        "passed": passed,
        "writes_per_second": round(rate, 1),
        "slowest_seconds": slowest,
        "deviation_seconds": deviation,
        "errors": sum(writes.errors.values()),
    }
    show(Facts([*lines, WORDS[passed]], facts), arguments)
    return Exit.OK if passed else Exit.FAILED


def data_scale(arguments: argparse.Namespace) -> int:
    """Write many keys and report how much the first endpoint's memory use grew."""
    model, urls = MODELS[arguments.load], _urls(arguments)
    keys = arguments.keys or model.keys
    say(f"writing {keys} key-value pairs of 1024 bytes from {model.clients} clients")
    with _Room(arguments), Progress(sys.stderr, None, None) as bar:
        before = _memory(connect(arguments, [urls[0]]))
        load = Load(urls, arguments.prefix, 512, 512, min(model.clients, keys), keys=keys)
        load = load._replace(tls=trust_of(arguments))
        writes, elapsed = drive(load, lambda gone: bar.show(int(gone), "seconds"))
        used = _memory(connect(arguments, [urls[0]])) - before
    facts = {"passed": not writes.errors, "keys": len(writes.took), "memory_bytes": used, "seconds": elapsed}
    line = f"PASS: Approximate system memory used : {used / (1 << 20):.2f} MB."
    show(Facts(_errors(writes) or [line], facts), arguments)
    return Exit.FAILED if writes.errors else Exit.OK


def _errors(writes: Writes) -> list[str]:
    found = [f"FAIL: ERROR({text}) -> {count}" for text, count in writes.errors.items()]
    return ["FAIL: too many errors", *found] if found else []


def _urls(arguments: argparse.Namespace) -> tuple[str, ...]:
    return tuple(endpoints(arguments))


def _memory(client: SyncClient) -> int:
    """Return the resident memory, in bytes, of the client's first endpoint."""
    for line in client.get_text("/metrics").splitlines():
        if line.startswith(f"{RESIDENT} "):
            return int(float(line.split()[1]))
    raise RaftKvError(f"the member does not report {RESIDENT} at /metrics")


class _Room:
    """Context manager for a check's key prefix: it must be empty on entry, and is emptied on exit."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self._arguments = arguments
        self._client = connect(arguments, slow=True)
        start, end = prefix_of(arguments.prefix)
        self._range = {"key": packed(start), "range_end": packed(end)}

    def __enter__(self) -> None:
        prefix = self._arguments.prefix
        if not prefix:
            raise ConfigError(
                "--prefix must not be empty: all keys with the prefix are deleted after the check"
            )
        if self._client.read("/v3/kv/range", {**self._range, "limit": 1}).get("kvs"):
            raise ConfigError(
                f"keys with the prefix {prefix} exist; delete them with: raftkv del --prefix {prefix}"
            )

    def __exit__(self, *_: object) -> None:
        answer = self._client.write("/v3/kv/deleterange", self._range)
        if self._arguments.auto_compact:
            self._client.compact(revision_of(answer), physical=True)
            say(f"compacted revision {revision_of(answer)}")
        for url in endpoints(self._arguments) if self._arguments.auto_defrag else ():
            connect(self._arguments, [url], slow=True).post_json("/v3/maintenance/defragment", {})
            say(f"Finished defragmenting etcd member[{url}]")
