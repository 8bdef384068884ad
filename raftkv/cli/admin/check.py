"""``raftkv check perf`` and ``datascale``: etcdctl's load tests, and the load generator for them."""

import argparse
import http.client
import json
import os
import signal
import statistics
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor, wait
from contextlib import contextmanager
from multiprocessing.synchronize import Event
from typing import NamedTuple

from raftkv.cli.args import parse_seconds
from raftkv.cli.connection import connect, connection_options, endpoints, local_layout, tls_settings
from raftkv.cli.encoding import revision_of, to_base64
from raftkv.cli.exits import Exit
from raftkv.cli.output import Summary, print_result, print_stderr
from raftkv.cli.progress import Progress
from raftkv.cli.transport import Connection, ConnectionOptions, parse_endpoint
from raftkv.client import SyncClient
from raftkv.client.keys import prefix_of
from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.serving import serving_pid
from raftkv.platform import console
from raftkv.platform.workers import context as worker_context
from raftkv.tls.trust import Tls

MEMORY_METRIC = "process_resident_memory_bytes"


class LoadSize(NamedTuple):
    """One of etcdctl's load sizes: writes per second, clients, and the number of keys for ``datascale``."""

    rate: int
    clients: int
    keys: int


LOAD_SIZES = {
    "s": LoadSize(150, 50, 10_000),
    "m": LoadSize(1000, 200, 100_000),
    "l": LoadSize(8000, 500, 1_000_000),
    "xl": LoadSize(15_000, 1000, 3_000_000),
}
VERDICTS = {True: "PASS", False: "FAIL"}
MIN_RATE_FRACTION = 0.9
MAX_LATENCY_SECONDS = 0.5
MAX_STDDEV_SECONDS = 0.1
"""etcdctl's pass criteria for ``perf``: the fraction of the target rate to exceed, and two latency limits."""


class Load(NamedTuple):
    """Parameters of a load: write ``keys`` keys, or write for ``seconds``.

    ``rate`` is in writes per second; 0 means unlimited.
    """

    urls: tuple[str, ...]
    prefix: str
    key_bytes: int
    value_bytes: int
    clients: int
    rate: float = 0.0
    seconds: float = 0.0
    keys: int = 0
    tls: Tls | None = None
    token: str = ""


class LoadResult(NamedTuple):
    """The result of a load: each write's latency in seconds, and a count for each error message."""

    latencies: list[float]
    errors: Counter[str]


def perf(arguments: argparse.Namespace) -> int:
    """Write at a fixed rate and report whether the cluster keeps up."""
    load_size, seconds = LOAD_SIZES[arguments.load], parse_seconds(arguments.time)
    load = Load(
        _urls(arguments), arguments.prefix, 256, 1024, load_size.clients, rate=load_size.rate, seconds=seconds
    )._replace(tls=tls_settings(arguments), token=connection_options(arguments).token)
    with _scratch_prefix(arguments), Progress(sys.stderr, None, seconds) as bar:
        writes, elapsed = run_load(load, lambda _elapsed: bar.show(0, "writing"))
    rate = len(writes.latencies) / elapsed
    slowest, deviation = max(writes.latencies), statistics.pstdev(writes.latencies)
    verdicts = [
        (
            rate > MIN_RATE_FRACTION * load_size.rate,
            "Throughput is {0:.0f} writes/s",
            "Throughput too low: {0:.0f} writes/s",
            rate,
        ),
        (
            slowest <= MAX_LATENCY_SECONDS,
            "Slowest request took {0:f}s",
            "Slowest request took too long: {0:f}s",
            slowest,
        ),
        (deviation <= MAX_STDDEV_SECONDS, "Stddev is {0:f}s", "Stddev too high: {0:f}s", deviation),
    ]
    lines = [
        *_errors(writes),
        *(f"{VERDICTS[ok]}: {(good if ok else bad).format(n)}" for ok, good, bad, n in verdicts),
    ]
    passed = not writes.errors and all(verdict[0] for verdict in verdicts)
    values = {
        "passed": passed,
        "writes_per_second": round(rate, 1),
        "slowest_seconds": slowest,
        "deviation_seconds": deviation,
        "errors": writes.errors.total(),
    }
    print_result(Summary([*lines, VERDICTS[passed]], values), arguments)
    return Exit.OK if passed else Exit.FAILED


def data_scale(arguments: argparse.Namespace) -> int:
    """Write many keys and report how much the first endpoint's memory use grew."""
    load_size, urls = LOAD_SIZES[arguments.load], _urls(arguments)
    keys = arguments.keys or load_size.keys
    print_stderr(f"writing {keys} key-value pairs of 1024 bytes from {load_size.clients} clients")
    with _scratch_prefix(arguments), Progress(sys.stderr, None, None) as bar:
        before = _memory(connect(arguments, [urls[0]]))
        load = Load(urls, arguments.prefix, 512, 512, min(load_size.clients, keys), keys=keys)
        load = load._replace(tls=tls_settings(arguments), token=connection_options(arguments).token)
        writes, elapsed = run_load(load, lambda _elapsed: bar.show(0, "writing"))
        used = _memory(connect(arguments, [urls[0]])) - before
    values = {
        "passed": not writes.errors,
        "keys": len(writes.latencies),
        "memory_bytes": used,
        "seconds": elapsed,
    }
    line = f"PASS: Approximate system memory used : {used / (1 << 20):.2f} MB."
    print_result(Summary(_errors(writes) or [line], values), arguments)
    return Exit.FAILED if writes.errors else Exit.OK


def _errors(writes: LoadResult) -> list[str]:
    found = [f"FAIL: ERROR({text}) -> {count}" for text, count in writes.errors.items()]
    return ["FAIL: too many errors", *found] if found else []


def _urls(arguments: argparse.Namespace) -> tuple[str, ...]:
    """Return the URLs for the load generator, which does not check who has a stopped member's port."""
    urls, layout = endpoints(arguments), local_layout(arguments)
    stopped = [one.client_url for one in layout.members if not serving_pid(layout, one)] if layout else []
    running = [url for url in urls if url not in stopped]
    return tuple(running or urls)  # if no member runs, the first read fails before the load begins


def _memory(client: SyncClient) -> int:
    """Return the resident memory, in bytes, of the client's first endpoint."""
    for line in client.get_text("/metrics").splitlines():
        if line.startswith(f"{MEMORY_METRIC} "):
            return int(float(line.split()[1]))
    raise RaftKvError(f"the member does not report {MEMORY_METRIC} at /metrics")


@contextmanager
def _scratch_prefix(arguments: argparse.Namespace) -> Iterator[None]:
    """Context manager for a check's key prefix: it must be empty on entry, and is emptied on exit."""
    client, prefix = connect(arguments, slow=True), arguments.prefix
    start, end = prefix_of(prefix)
    keys = {"key": to_base64(start), "range_end": to_base64(end)}
    if client.read("/v3/kv/range", {**keys, "limit": 1}).get("kvs"):
        words = ["del", "--prefix", *(["--"] if prefix.startswith("-") else []), prefix]
        raise ConfigError(
            f"keys with the prefix {prefix} exist; delete them with: {command_hint(console.join(words))}"
        )
    try:
        yield
    finally:
        response = client.write("/v3/kv/deleterange", keys)
        if arguments.auto_compact:
            client.compact(revision_of(response), physical=True)
            print_stderr(f"compacted revision {revision_of(response)}")
        if arguments.auto_defrag:
            for url in endpoints(arguments):
                connect(arguments, [url], slow=True).post_json("/v3/maintenance/defragment", {})
                print_stderr(f"Finished defragmenting etcd member[{url}]")


# ---------------------------------------------------------------- load generator

CLIENTS_PER_PROCESS = 250
"""Clients are threads, which share the GIL, so more than this many are spread over several processes."""

RESPONSE_TIMEOUT_SECONDS = 30.0


def run_load(load: Load, progress: Callable[[float], object]) -> tuple[LoadResult, float]:
    """Run a load, and return its result and the elapsed seconds.

    ``progress`` is called several times a second with the seconds elapsed so far.
    """
    workers = min(-(-load.clients // CLIENTS_PER_PROCESS), max(1, os.cpu_count() or 1))
    shares = [_share(load, number, workers) for number in range(workers)]
    context = worker_context()
    stop = context.Event()
    with ProcessPoolExecutor(workers, context, _prepare, (stop,)) as pool:
        try:
            list(pool.map(_nothing, range(workers)))  # start the workers before timing begins
            started_at = time.perf_counter()
            running: set[Future[LoadResult]] = {
                pool.submit(_write_all, *share) for share in enumerate(shares)
            }
            parts: list[LoadResult] = []
            while running:
                done, running = wait(running, timeout=0.2)
                parts += [future.result() for future in done]
                progress(time.perf_counter() - started_at)
            elapsed = time.perf_counter() - started_at
        finally:
            stop.set()  # after an interrupt, do not wait for the load to finish
    errors = sum((part.errors for part in parts), Counter[str]())
    return LoadResult([seconds for part in parts for seconds in part.latencies], errors), elapsed


_stopping = threading.Event()
"""Set in a worker process when the load must stop early."""


def _prepare(stop: Event) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the whole group gets Ctrl-C; the parent handles it
    threading.Thread(target=_wait_for, args=(stop,), daemon=True).start()


def _wait_for(stop: Event) -> None:
    stop.wait()
    _stopping.set()


def _nothing(number: int) -> int:
    return number


def _share(load: Load, number: int, workers: int) -> Load:
    """Return one worker's share of the load."""

    def part(whole: int) -> int:
        return whole // workers + (number < whole % workers)

    return load._replace(clients=part(load.clients), keys=part(load.keys), rate=load.rate / workers)


def _write_all(worker: int, load: Load) -> LoadResult:
    writes, numbers, lock = LoadResult([], Counter()), iter(range(load.keys or 1 << 62)), threading.Lock()
    started_at = time.perf_counter()

    def run(client: int) -> None:
        interval = load.clients / load.rate if load.rate else 0.0
        connection, due = _Connection(load, client), started_at + interval * client / load.clients
        while not load.seconds or time.perf_counter() < started_at + load.seconds:
            with lock:
                number = next(numbers, None)
            if number is None or _stopping.wait(max(0.0, due - time.perf_counter())):
                return
            start = time.perf_counter()
            due = max(due + interval, start)
            error = connection.put(f"{load.prefix}{worker}/{number}/".ljust(load.key_bytes, "-"))
            with lock:
                writes.latencies.append(time.perf_counter() - start)
                if error:
                    writes.errors[error] += 1

    threads = [threading.Thread(target=run, args=(client,)) for client in range(load.clients)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return writes


class _Connection:
    """One client's persistent HTTP connection."""

    def __init__(self, load: Load, client: int) -> None:
        endpoint = parse_endpoint(load.urls[client % len(load.urls)], "http" if load.tls is None else "https")
        context = (load.tls or Tls()).context() if endpoint.scheme == "https" else None
        options = ConnectionOptions(load.token)
        self._connection = Connection(endpoint, RESPONSE_TIMEOUT_SECONDS, context, options)
        self._value = to_base64(bytes(load.value_bytes))

    def put(self, key: str) -> str:
        """Put one key. Return the error message, or "" on success."""
        body = json.dumps({"key": to_base64(key.encode()), "value": self._value})
        try:
            self._connection.request("POST", "/v3/kv/put", body)
            reply = self._connection.getresponse()
            text = reply.read()
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            return type(error).__name__
        return "" if reply.status == http.client.OK else text.decode("utf-8", "replace")
