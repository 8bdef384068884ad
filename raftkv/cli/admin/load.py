"""Writes keys as fast as it is told, from many connections in a few processes: for ``raftkv check``."""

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
"""Python runs one thread at a time, so more clients are spread over more processes."""

ANSWER_SECONDS = 30.0


class Load(NamedTuple):
    """What is written: ``keys`` in all, or for ``seconds``; ``rate``: writes a second, 0 = what comes."""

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
    """How long each write took, in seconds, and how often which error came."""

    took: list[float]
    errors: dict[str, int]


def drive(load: Load, progress: Callable[[float], object]) -> tuple[Writes, float]:
    """Carry out a load; return what came of it and the seconds that it took.

    ``progress`` is called several times a second, with the seconds gone by.
    """
    workers = min(-(-load.clients // CLIENTS_A_PROCESS), max(1, os.cpu_count() or 1))
    shares = [_share(load, number, workers) for number in range(workers)]
    context = multiprocessing.get_context("spawn")
    stop = context.Event()
    with ProcessPoolExecutor(workers, context, _prepare, (stop,)) as pool:
        try:
            list(pool.map(_nothing, range(workers)))  # what it takes to start them is not part of the load
            begun = time.perf_counter()
            running: set[Future[Writes]] = {pool.submit(_write_all, *share) for share in enumerate(shares)}
            parts: list[Writes] = []
            while running:
                done, running = wait(running, timeout=0.2)
                parts += [future.result() for future in done]
                progress(time.perf_counter() - begun)
            elapsed = time.perf_counter() - begun
        finally:
            stop.set()  # who is interrupted does not wait for the end of the load
    errors: dict[str, int] = {}
    for part in parts:
        for text, count in part.errors.items():
            errors[text] = errors.get(text, 0) + count
    return Writes([seconds for part in parts for seconds in part.took], errors), elapsed


_over = threading.Event()
"""In a process of the load: it is to end early."""


def _prepare(stop: Event) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C goes to all, and the parent decides
    threading.Thread(target=_wait_for, args=(stop,), daemon=True).start()


def _wait_for(stop: Event) -> None:
    stop.wait()
    _over.set()


def _nothing(number: int) -> int:
    return number


def _share(load: Load, number: int, workers: int) -> Load:
    """Return the part of one process."""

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
    """One client's connection, which is kept."""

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
        """Write one key; return what went wrong, or nothing."""
        body = json.dumps({"key": packed(key.encode()), "value": self._value})
        try:
            self._connection.request("POST", "/v3/kv/put", body)
            reply = self._connection.getresponse()
            text = reply.read()
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            return type(error).__name__
        return "" if reply.status == http.client.OK else text.decode("utf-8", "replace")
