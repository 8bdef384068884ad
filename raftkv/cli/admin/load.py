"""Load generator for ``raftkv check``: puts keys over many connections from a few processes."""

import http.client
import json
import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor, wait
from multiprocessing.synchronize import Event
from typing import NamedTuple

from raftkv.cli.kv.pairs import packed
from raftkv.client import Endpoint
from raftkv.tls.trust import Tls

CLIENTS_A_PROCESS = 250
"""Clients are threads, which share the GIL, so more than this many are spread over several processes."""

ANSWER_SECONDS = 30.0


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


class Writes(NamedTuple):
    """The result of a load: each write's latency in seconds, and a count for each error message."""

    took: list[float]
    errors: dict[str, int]


def drive(load: Load, progress: Callable[[float], object]) -> tuple[Writes, float]:
    """Run a load, and return its result and the elapsed seconds.

    ``progress`` is called several times a second with the seconds elapsed so far.
    """
    workers = min(-(-load.clients // CLIENTS_A_PROCESS), max(1, os.cpu_count() or 1))
    shares = [_share(load, number, workers) for number in range(workers)]
    context = multiprocessing.get_context("spawn")
    stop = context.Event()
    with ProcessPoolExecutor(workers, context, _prepare, (stop,)) as pool:
        try:
            list(pool.map(_nothing, range(workers)))  # start the workers before timing begins
            begun = time.perf_counter()
            running: set[Future[Writes]] = {pool.submit(_write_all, *share) for share in enumerate(shares)}
            parts: list[Writes] = []
            while running:
                done, running = wait(running, timeout=0.2)
                parts += [future.result() for future in done]
                progress(time.perf_counter() - begun)
            elapsed = time.perf_counter() - begun
        finally:
            stop.set()  # after an interrupt, do not wait for the load to finish
    errors: dict[str, int] = {}
    for part in parts:
        for text, count in part.errors.items():
            errors[text] = errors.get(text, 0) + count
    return Writes([seconds for part in parts for seconds in part.took], errors), elapsed


_over = threading.Event()
"""Set in a worker process when the load must stop early."""


def _prepare(stop: Event) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the whole group gets Ctrl-C; the parent handles it
    threading.Thread(target=_wait_for, args=(stop,), daemon=True).start()


def _wait_for(stop: Event) -> None:
    stop.wait()
    _over.set()


def _nothing(number: int) -> int:
    return number


def _share(load: Load, number: int, workers: int) -> Load:
    """Return one worker's share of the load."""

    def part(whole: int) -> int:
        return whole // workers + (number < whole % workers)

    return load._replace(clients=part(load.clients), keys=part(load.keys), rate=load.rate / workers)


def _write_all(worker: int, load: Load) -> Writes:
    writes, numbers, lock = Writes([], {}), iter(range(load.keys or 1 << 62)), threading.Lock()
    begun = time.perf_counter()

    def run(client: int) -> None:
        interval = load.clients / load.rate if load.rate else 0.0
        connection, due = _Connection(load, client), begun + interval * client / load.clients
        while not load.seconds or time.perf_counter() < begun + load.seconds:
            with lock:
                number = next(numbers, None)
            if number is None or _over.wait(max(0.0, due - time.perf_counter())):
                return
            start = time.perf_counter()
            due = max(due + interval, start)
            error = connection.put(f"{load.prefix}{worker}/{number}/".ljust(load.key_bytes, "-"))
            with lock:
                writes.took.append(time.perf_counter() - start)
                if error:
                    writes.errors[error] = writes.errors.get(error, 0) + 1

    threads = [threading.Thread(target=run, args=(client,)) for client in range(load.clients)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return writes


class _Connection:
    """One client's persistent HTTP connection."""

    def __init__(self, load: Load, client: int) -> None:
        endpoint = Endpoint.parse(load.urls[client % len(load.urls)], "http" if load.tls is None else "https")
        if endpoint.scheme == "https":
            self._connection: http.client.HTTPConnection = http.client.HTTPSConnection(
                endpoint.host,
                endpoint.port,
                timeout=ANSWER_SECONDS,
                context=(load.tls or Tls()).context(),
            )
        else:
            self._connection = http.client.HTTPConnection(
                endpoint.host, endpoint.port, timeout=ANSWER_SECONDS
            )
        self._value = packed(bytes(load.value_bytes))

    def put(self, key: str) -> str:
        """Put one key. Return the error message, or "" on success."""
        body = json.dumps({"key": packed(key.encode()), "value": self._value})
        try:
            self._connection.request("POST", "/v3/kv/put", body)
            reply = self._connection.getresponse()
            text = reply.read()
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            return type(error).__name__
        return "" if reply.status == http.client.OK else text.decode("utf-8", "replace")
