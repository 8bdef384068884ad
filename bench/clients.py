"""Compares the CPU time of raftkv's Python clients with that of other clients, against one etcd member.

``Client`` runs beside aetcd, and ``BlockingClient`` beside etcd-sdk-python. Both of those use gRPC; install
them with ``pip install aetcd etcd-sdk-python``, here or in the environment of ``--peers-python``. Each client
has a process of its own, whose CPU time counts, and they take turns in each round. Values have 256 bytes, and
each one that is read is also used. The ratio is the other client's time divided by raftkv's, so above 1
raftkv is ahead. ``--baseline`` puts the clients of another checkout in the others' place.
"""

import argparse
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from client_worker import VALUE
from systems import (
    ROOT,
    BenchError,
    add_comparison_arguments,
    environment,
    median_round,
    new_parser,
    run,
    running,
    selected,
    versions,
)

from raftkv.client import BlockingClient, ops

PEERS = {"Client": "aetcd", "BlockingClient": "pyetcd"}
BATCH_KEYS = 100


class Row(NamedTuple):
    """``calls`` of a ``method`` of the worker's clients in each round, ``at_once`` at a time."""

    name: str
    method: str
    calls: int
    at_once: int = 1


ROWS = (
    Row("get", "get", 400),
    Row("put", "put", 400),
    Row("get, 32 at a time", "get", 960, 32),
    Row("put, 32 at a time", "put", 960, 32),
    Row("txn", "txn", 200),
    Row("lock", "lock", 60),
    Row("event of a burst", "events", 5000),
    Row("list of 10,000 keys", "list", 4),
    Row("get of 1 MB", "get_large", 20),
)


def fill(writer: BlockingClient, prefix: str, count: int) -> None:
    for first in range(0, count, BATCH_KEYS):
        writer.txn().then(*(ops.put(f"{prefix}{first + n}", VALUE) for n in range(BATCH_KEYS))).commit()


@contextmanager
def worker(python: str, checkout: Path, client: str, port: int) -> Iterator[subprocess.Popen[str]]:
    command = [python, str(Path(__file__).with_name("client_worker.py")), client, str(port)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment(checkout)) as process:
        try:
            if process.stdout is None or not process.stdout.readline():
                raise BenchError(f"the client {client} did not start; --help says how to install it")
            yield process
        finally:
            process.kill()


def microseconds(process: subprocess.Popen[str], row: Row, writer: BlockingClient) -> float:
    """Return the CPU time of one call or event."""
    assert process.stdout is not None
    print(row.method, row.calls, row.at_once, file=process.stdin, flush=True)
    if (line := process.stdout.readline()) == "watching\n":
        fill(writer, "events/", row.calls)
        line = process.stdout.readline()
    if not line:
        raise BenchError(f"a client failed in the row {row.name!r}")
    return float(line) / row.calls * 1e6


def main(directory: Path, options: argparse.Namespace) -> None:
    rows = selected(options, ROWS)
    with (
        running("etcd", directory / "etcd", 1, ["--unsafe-no-fsync"]) as cluster,
        BlockingClient(cluster.members[0].url) as writer,
    ):
        writer.put("small", VALUE)
        writer.put("large", bytes(1_000_000))
        fill(writer, "list/", 10_000)
        start = partial(worker, port=cluster.members[0].port)
        rivals = "baseline" if options.baseline else "other"
        print(f"| client | work | {rivals}, µs | raftkv, µs | ratio | (rounds) |")
        print(f"| --- | --- |{' ---: |' * 4}")
        for client, peer in PEERS.items():
            rival = (
                (sys.executable, options.baseline, client)
                if options.baseline
                else (options.peers_python, ROOT, peer)
            )
            with start(*rival) as other, start(sys.executable, ROOT, client) as ours:
                for row in rows:
                    rounds = [
                        (microseconds(ours, row, writer), microseconds(other, row, writer))
                        for _ in range(options.rounds + 1)
                    ]
                    mine, theirs, ratios = median_round(rounds[1:])  # the first round only warms up
                    print(f"| {client} | {row.name} | {theirs:,.1f} | {mine:,.1f} | {' | '.join(ratios)} |")
    print(f"\n{versions(options.baseline)}")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    add_comparison_arguments(parser, rounds=15, has_workloads=False)
    text = "only rows with TEXT in their name (^ and $ mark its ends); repeatable"
    parser.add_argument("--only", action="append", metavar="TEXT", help=text)
    text = "the Python that has the other clients (default: this one)"
    parser.add_argument("--peers-python", default=sys.executable, metavar="FILE", help=text)
    run(main, parser.parse_args())
