"""CPU time and memory of the search for write orders in `raftkv history check`.

    .venv/bin/python bench/isolation.py postgresql
    .venv/bin/python bench/isolation.py hard
    .venv/bin/python bench/isolation.py known --other PYTHON

postgresql  commits N transactions on registers from ten clients, at each isolation level of a real server.
hard        checks a serializable history whose times say nothing about its order. The budget runs out.
known       checks N and 10 N transactions on lists, whose reads show the order. --other is the Python of
            another checkout. The two take turns, and the fastest of three runs counts.

Each check runs in its own process, with at most 1 GiB of address space. Its CPU time includes reading the
file, but not Python's start.
"""

import argparse
import itertools
import json
import os
import random
import resource
import runpy
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from history_scaling import write_case

from raftkv.lab.chaos.custom import Failed, Node
from raftkv.lab.checkers import Operation, Outcome, write_records
from raftkv.lab.cluster.layout import HOST
from raftkv.lab.cluster.ports import free_ports
from raftkv.platform.processes import wait_until

MAX_MEMORY_BYTES = 1 << 30
CLIENTS, KEYS = 10, 20
HARD_TRANSACTIONS = 1000
EXAMPLE = Path(__file__).parents[1] / "docs" / "lab" / "examples" / "postgresql.py"
CLAIMS = {
    "read committed": "read-committed",
    "repeatable read": "snapshot-isolation",
    "serializable": "serializable",
}


def limit_memory() -> None:
    resource.setrlimit(resource.RLIMIT_AS, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))


def check(file: Path, python: str = sys.executable) -> dict[str, Any]:
    """Return the report of one check, with its peak resident memory."""
    command = [python, "-P", "-m", "raftkv", "history", "check", "--json", str(file)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, preexec_fn=limit_memory) as process:  # noqa: PLW1509
        assert process.stdout is not None
        report = json.loads(process.stdout.read())
        _, _, usage = os.wait4(process.pid, 0)
    return {**report, "megabytes": usage.ru_maxrss * 1024 / 1e6}


def print_report(name: str, report: dict[str, Any]) -> None:
    print(
        f"{name}: {report['verdict']}; {report['operations']} transactions, {report['checked']} committed; "
        f"{len(report['undecided'])} levels undecided; "
        f"{report['seconds']:.1f} s, {report['megabytes']:.0f} MB",
        flush=True,
    )


@contextmanager
def running(example: dict[str, Any], directory: Path) -> Iterator[Node]:
    """Run the example's server, with its table and without a proxy."""
    system = example["PostgreSQL"]()
    (port,) = free_ports(1)
    cluster: list[Node] = []
    node = Node("n1", directory, HOST, port, port, (HOST, port), (HOST, port), cluster)
    cluster.append(node)
    directory.mkdir(mode=0o700)
    system.setup_node(node)
    is_ready = example["program"]("pg_isready", "-q", "-h", HOST, "-p", port, "-U", "postgres")
    with subprocess.Popen(system.command(node), stderr=subprocess.DEVNULL) as server:
        try:
            wait_until(lambda: subprocess.call(is_ready) == 0, 60)
            system.setup_data(node)
            yield node
        finally:
            server.send_signal(signal.SIGINT)


def client(system: Any, node: Node, count: int, process: int) -> list[Operation]:
    """Run transactions of one to four steps until ``count`` have committed."""
    rng, values = random.Random(process), itertools.count(process, CLIENTS)
    history: list[Operation] = []
    while count:
        keys = [f"k{rng.randrange(KEYS)}" for _ in range(rng.randint(1, 4))]
        steps = tuple(("w", key, next(values)) if rng.random() < 0.5 else ("r", key, None) for key in keys)
        call = time.monotonic()
        try:
            results = tuple(map(tuple, system.perform(node, "txn", None, steps)))
        except Failed:
            history.append(Operation(process, call, time.monotonic(), ("txn", steps), None, Outcome.FAIL))
        else:
            history.append(Operation(process, call, time.monotonic(), ("txn", steps), results))
            count -= 1
    return history


def postgresql(directory: Path, transactions: int) -> None:
    directory.chmod(0o711)  # the server may run as another user
    for isolation, claim in CLAIMS.items():
        os.environ["ISOLATION"] = isolation
        example = runpy.run_path(str(EXAMPLE))
        with running(example, directory / claim) as node, ThreadPoolExecutor(CLIENTS) as pool:
            work = partial(client, example["PostgreSQL"](), node, transactions // CLIENTS)
            history = [operation for part in pool.map(work, range(CLIENTS)) for operation in part]
        file = directory / f"{claim}.jsonl"
        file.write_text("\n".join(write_records(history, "rw-register", consistency=claim)), encoding="utf-8")
        print_report(isolation, check(file))


def hard(directory: Path) -> None:
    """Run transactions that only read or only write one after another, and record them as all concurrent."""
    rng, history = random.Random(0), []
    values: dict[int, int] = {}
    for number in range(HARD_TRANSACTIONS):
        keys = rng.sample(range(KEYS), 3)
        results: tuple[Any, ...]
        if rng.random() < 0.5:
            values |= dict.fromkeys(keys, number)
            steps = results = tuple(("w", key, number) for key in keys)
        else:
            steps = tuple(("r", key, None) for key in keys)
            results = tuple(("r", key, values.get(key)) for key in keys)
        history.append(Operation(number, rng.random(), 1 + rng.random(), ("txn", steps), results))
    file = directory / "hard.jsonl"
    file.write_text("\n".join(write_records(history, "rw-register")), encoding="utf-8")
    print_report("hard", check(file))


def known(directory: Path, pythons: list[str], transactions: int) -> None:
    file = directory / "known.jsonl"
    for count in (transactions, 10 * transactions):
        write_case("list-append", count, file)
        rounds = [{python: check(file, python)["seconds"] for python in pythons} for _ in range(3)]
        for python in pythons:
            print(f"{count} transactions, {python}: {min(one[python] for one in rounds):.2f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("case", choices=("postgresql", "hard", "known"))
    parser.add_argument("--transactions", type=int, default=10_000, help="N, default %(default)s")
    parser.add_argument("--other", action="append", default=[], metavar="PYTHON")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        if options.case == "postgresql":
            postgresql(Path(directory), options.transactions)
        elif options.case == "hard":
            hard(Path(directory))
        else:
            known(Path(directory), [sys.executable, *options.other], options.transactions)


if __name__ == "__main__":
    main()
