"""Checks that one command that deletes many keys neither blocks a member nor changes the leader.

Each case starts three members with default timeouts, fills them with N keys of 16-byte values and sends one
command to the leader. A follower has a watch on all the keys, and a lease of two seconds is kept alive at the
leader. Then the history is compacted. The longest step is the most CPU time that any member spent in one
iteration of its event loop, from the command to the end of the compaction, garbage collections included. The
exit code is 1 if the term changed, the short lease expired, or a step took more than 100 ms.
"""

import argparse
import json
import os
import random
import sys
import threading
import time
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from math import ceil
from pathlib import Path
from typing import Any, NamedTuple

from systems import BenchError, Member, new_parser, run, running

KEYS = 1_000_000
VALUE_BYTES = 16
PUTS_PER_TXN = 1000
MAX_STEP_MS = 100.0
TIMEOUT_SECONDS = 600.0
LEASE, SHORT_LEASE = 1, 2
SHORT_LEASE_SECONDS = 2


def text(data: bytes) -> str:
    return b64encode(data).decode()


PREFIX = {"key": text(b"big/"), "range_end": text(b"big0")}
TXN = {
    "compare": [{**PREFIX, "target": "VERSION", "result": "GREATER", "version": 0}],
    "success": [
        {"request_txn": {"success": [{"request_delete_range": {**PREFIX, "prev_kv": True}}]}},
        {"request_put": {"key": text(b"done")}},
        {"request_range": {**PREFIX, "count_only": True}},
    ],
}
CASES: dict[str, tuple[str, dict[str, Any]]] = {
    "delete": ("/v3/kv/deleterange", PREFIX),
    "txn": ("/v3/kv/txn", TXN),
    "revoke": ("/v3/lease/revoke", {"ID": LEASE}),
}


class Result(NamedTuple):
    """The figures of one case; the first two are the leader's time until it has applied the command."""

    seconds: float
    cpu_seconds: float
    longest_step_ms: float
    new_terms: int
    lease_survived: bool


def fill(members: list[Member], keys: int, lease: int) -> None:
    """Write the keys through all members, in random order so that a revocation has to sort them."""
    numbers = list(range(keys))
    random.Random(1).shuffle(numbers)
    put = {"value": text(bytes(VALUE_BYTES)), "lease": lease}

    def write(batch: int) -> None:
        some = numbers[batch * PUTS_PER_TXN : (batch + 1) * PUTS_PER_TXN]
        puts = [{"request_put": {"key": text(b"big/%012d" % number), **put}} for number in some]
        members[batch % len(members)].post("/v3/kv/txn", {"success": puts}, TIMEOUT_SECONDS)

    with ThreadPoolExecutor(len(members)) as pool:
        list(pool.map(write, range(ceil(keys / PUTS_PER_TXN))))


def open_call(member: Member, path: str, body: dict[str, Any]) -> Any:
    """Send a request and return its reply, unread."""
    return urllib.request.urlopen(member.url + path, json.dumps(body).encode(), TIMEOUT_SECONDS)


@contextmanager
def kept_alive(member: Member) -> Iterator[None]:
    """Grant the short lease and renew it, as a client does, until the block ends."""
    done = threading.Event()

    def renew() -> None:
        while not done.wait(SHORT_LEASE_SECONDS / 3):
            with suppress(OSError):
                member.post("/v3/lease/keepalive", {"ID": SHORT_LEASE})

    member.post("/v3/lease/grant", {"ID": SHORT_LEASE, "TTL": SHORT_LEASE_SECONDS})
    with ThreadPoolExecutor(1) as pool:
        pool.submit(renew)
        try:
            yield
        finally:
            done.set()


def send(leader: Member, case: str) -> tuple[float, float]:
    """Send the command of a case and read its reply; return the wall and CPU seconds until it was applied."""
    revision = leader.status()["header"]["revision"]
    begin, cpu = time.perf_counter(), leader.cpu_seconds()
    try:
        with open_call(leader, *CASES[case]) as reply:
            took = time.perf_counter() - begin, leader.cpu_seconds() - cpu
            while reply.read(1 << 20):
                pass
            return took
    except urllib.error.HTTPError as error:
        if b"timed out" not in (body := error.read()):
            raise BenchError(f"{case} was refused: {body.decode()}") from None
    print(f"{case}: the request timed out, so no reply was sent", file=sys.stderr)
    while leader.status()["header"]["revision"] == revision:
        time.sleep(0.1)
    return time.perf_counter() - begin, leader.cpu_seconds() - cpu


def measure(case: str, keys: int, directory: Path) -> Result:
    with running("raftkv", directory, 3, ["--max-txn-ops", str(PUTS_PER_TXN)]) as cluster:
        leader = cluster.leader()
        leader.post("/v3/lease/grant", {"ID": LEASE, "TTL": 3600})
        fill(cluster.members, keys, LEASE if case == "revoke" else 0)
        cluster.wait_ready()
        leader = cluster.leader()
        follower = next(member for member in cluster.members if member is not leader)
        term = int(leader.status()["raftTerm"])
        marks = {member: len(member.long_iterations()) for member in cluster.members}
        with kept_alive(leader), open_call(follower, "/v3/watch", {"create_request": PREFIX}) as watch:
            watch.readline()
            took = send(leader, case)
            if (events := watch.readline().count(b'"DELETE"')) != keys:
                raise BenchError(f"the watch got {events} deletions in its first reply, not {keys}")
            cluster.wait_ready()
            revision = leader.post("/v3/kv/put", {"key": text(b"last")})["header"]["revision"]
            leader.post("/v3/kv/compaction", {"revision": revision, "physical": True}, TIMEOUT_SECONDS)
            left = leader.post("/v3/lease/timetolive", {"ID": SHORT_LEASE})
        steps = [step for member, mark in marks.items() for step in member.long_iterations()[mark:]]
        new_terms = max(int(member.status()["raftTerm"]) for member in cluster.members) - term
        return Result(*took, max(steps, default=0.0), new_terms, "grantedTTL" in left)


def main(directory: Path, options: argparse.Namespace) -> int:
    os.environ["BENCH_TIME_LOOP"] = "1"
    print(f"{options.keys:,} keys, load average {os.getloadavg()[0]:.1f}")
    print("case     applied after, s   CPU, s   longest step, ms   new terms   short lease")
    failed = False
    for case in options.cases:
        seconds, cpu, step, terms, survived = measure(case, options.keys, directory / case)
        lease = "alive" if survived else "expired"
        print(f"{case:8} {seconds:16.1f} {cpu:8.1f} {step:18.1f} {terms:11}   {lease}", flush=True)
        failed = failed or step > MAX_STEP_MS or terms > 0 or not survived
    return int(failed)


if __name__ == "__main__":
    parser = new_parser(__doc__)
    parser.add_argument("--keys", type=int, default=KEYS, help="how many keys (default %(default)s)")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES, help="default: all")
    run(main, parser.parse_args())
