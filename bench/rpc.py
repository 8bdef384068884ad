"""Compares raftkv with etcd over gRPC, with the same calls from the same load generator.

Both clusters have three members and run side by side. Each workload goes to one cluster and then the other
for S seconds, in K rounds; a row shows the round with the median ratio. Calls go to the leader, or with
"follower" to a follower. ``--baseline`` puts another checkout of raftkv in etcd's place, or with
``--etcd`` beside it. Every call has a deadline of 5 s, except on open streams, where clients set none.

The generator is h2load, with one connection per call in flight. "One connection" multiplexes all calls, as
etcd's client does. h2load opens a stream for each keepalive, so "open keepalive" uses open_streams.py, with
one stream on each connection. The table gives the generator's CPU use, and the CPU time of all three members
per call, which depends less on other load than the rate does. ``--json`` also has the CPU time of the member
that is called. h2load ignores the gRPC status, so the response bytes are checked, and the puts are counted in
the store afterwards.

Values have 256 bytes. As in a store that has been in use, each listed key has its own revision, which is too
large for a varint of two bytes. The history of the txns is compacted after each run, to stay below the quota.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple

import open_streams
from generator import children_cpu_seconds
from systems import (
    BenchError,
    Cluster,
    Member,
    add_comparison_arguments,
    median_round,
    new_parser,
    run,
    selected,
    side_by_side,
    versions,
)

from raftkv.schema import protobuf
from raftkv.schema.kv import PutRequest, RangeRequest, RequestOp, TxnRequest
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseKeepAliveResponse

MEMBERS = 3
KEY, VALUE = b"key", b"v" * 256
LISTED_KEYS = [b"list/%03d" % number for number in range(500)]
FIRST_LISTED_REVISION = 20_000
LEASE, TTL = 7777, 3600
OPEN = "open keepalive"
MISSING = "the load generator h2load is missing; on Debian and Ubuntu: apt install nghttp2-client"
HEADERS = ("content-type: application/grpc", "te: trailers", "grpc-timeout: 5S")
MIN_RESPONSE_BYTES = 27
"""A response has a header with two 64-bit ids, and so at least this size. A failed call has no data."""


class Call(NamedTuple):
    """A method and its request. ``values`` counts those in a response, and ``writes`` says if it puts KEY."""

    method: str
    request: object
    values: int = 0
    writes: bool = False


PUTS = [
    RequestOp(request_put=PutRequest(key, VALUE)) for key in (KEY, *(b"txn/%03d" % n for n in range(127)))
]
READS = [RequestOp(request_range=RangeRequest(key)) for key in LISTED_KEYS[:64]]
CALLS = {
    "put": Call("KV/Put", PutRequest(KEY, VALUE), writes=True),
    "range": Call("KV/Range", RangeRequest(KEY), values=1),
    "list of 100": Call("KV/Range", RangeRequest(b"list/0", b"list/1"), values=100),
    "list of 500": Call("KV/Range", RangeRequest(b"list/", b"list0"), values=500),
    "txn of 128 puts": Call("KV/Txn", TxnRequest(success=PUTS), writes=True),
    "txn of 64 reads": Call("KV/Txn", TxnRequest(success=READS), values=64),
    "keepalive": Call("Lease/LeaseKeepAlive", LeaseKeepAliveRequest(LEASE)),
}

_FINISHED = re.compile(r"finished in [^,]*, ([\d.]+) req/s")
_REQUESTS = re.compile(r"requests: \d+ total, \d+ started, (\d+) done, (\d+) succeeded, (\d+) failed")
_DATA = re.compile(r"\((\d+)\) data")


class Workload(NamedTuple):
    """One row: a key of ``CALLS`` or ``OPEN``, calls in flight, and connections."""

    call: str
    in_flight: int
    connections: int
    at_follower: bool = False

    @property
    def name(self) -> str:
        one = ", one connection" if self.connections < self.in_flight else ""
        return f"{self.call}, {self.in_flight}{one}{', follower' if self.at_follower else ''}"


WORKLOADS = (
    Workload("put", 1, 1),
    Workload("put", 64, 64),
    Workload("put", 256, 256),
    Workload("put", 64, 1),
    Workload("range", 64, 64),
    Workload("range", 256, 256),
    Workload("range", 64, 1),
    Workload("list of 100", 16, 1),
    Workload("list of 500", 16, 1),
    Workload("txn of 128 puts", 16, 1),
    Workload("txn of 64 reads", 16, 1),
    Workload("keepalive", 64, 64),
    Workload("keepalive", 64, 64, at_follower=True),
    Workload(OPEN, 64, 64),
    Workload(OPEN, 64, 1),
    Workload(OPEN, 64, 64, at_follower=True),
)


class Load(NamedTuple):
    """Calls per second, median latency in ms, the members' CPU µs per call, and the generator's CPU use.

    ``called_cpu`` is the share of ``cpu`` of the member that gets the calls.
    """

    rate: float
    p50: float
    cpu: float
    generator: float
    called_cpu: float


Loads = dict[str, list[Load]]
"""A ``Load`` per round for each system, with raftkv last."""


def call_of(name: str) -> tuple[str, bytes]:
    """Return a call's path and its request, with gRPC's prefix."""
    data = protobuf.encode(CALLS[name].request)
    return f"/etcdserverpb.{CALLS[name].method}", b"\0" + len(data).to_bytes(4) + data


def h2load(member: Member, work: Workload, seconds: int, body: Path, log: Path) -> str:
    """Run the generator and return its output."""
    path, request = call_of(work.call)
    body.write_bytes(request)
    log.unlink(missing_ok=True)
    command = ["h2load", "-t1", f"-c{work.connections}", f"-m{work.in_flight // work.connections}"]
    command += [f"-D{seconds}", *(word for header in HEADERS for word in ("-H", header))]
    command += ["-d", str(body), f"--log-file={log}", member.url + path]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def run_load(cluster: Cluster, work: Workload, seconds: int, directory: Path) -> Load:
    """Run one workload. Raises BenchError if calls fail."""
    member, log = cluster.follower() if work.at_follower else cluster.leader(), directory / "log"
    if work.call == OPEN:
        return run_open_streams(cluster, member, work, seconds)
    puts, members_before, generator_before = version_of(member), cluster.cpu_seconds(), children_cpu_seconds()
    called_before = member.cpu_seconds()
    output = h2load(member, work, seconds, directory / "body", log)
    called = member.cpu_seconds() - called_before
    members, generator = cluster.cpu_seconds() - members_before, children_cpu_seconds() - generator_before
    rate, requests, data = _FINISHED.search(output), _REQUESTS.search(output), _DATA.search(output)
    if rate is None or requests is None or data is None or int(requests[3]) or not int(requests[1]):
        raise BenchError(f"h2load failed:\n{output}")
    call, done = CALLS[work.call], int(requests[1])
    if int(data[1]) < done * (MIN_RESPONSE_BYTES + call.values * len(VALUE)):
        raise BenchError(f"{work.name}: {done} responses have only {data[1]} bytes, so calls failed")
    if call.writes and version_of(member) - puts < done:
        raise BenchError(f"{done} puts were acknowledged, but fewer were applied")
    if call.writes and call.method == "KV/Txn":
        revision = member.status()["header"]["revision"]
        member.post("/v3/kv/compaction", {"revision": revision, "physical": True}, timeout=60)
    latencies = [int(line.split("\t")[2]) / 1000 for line in log.read_text("ascii").splitlines()]
    return Load(
        float(rate[1]), median(latencies), 1e6 * members / done, generator / seconds, 1e6 * called / done
    )


def run_open_streams(cluster: Cluster, member: Member, work: Workload, seconds: int) -> Load:
    """Send keepalives on streams that stay open. Every response must have the lease's TTL."""
    ending = protobuf.encode(LeaseKeepAliveResponse(None, LEASE, TTL))
    size = {"streams": work.connections, "each": work.in_flight // work.connections, "seconds": seconds}
    members, called, generator = cluster.cpu_seconds(), member.cpu_seconds(), time.process_time()
    latencies = open_streams.load(member.port, *call_of("keepalive"), ending, **size)
    members, generator = cluster.cpu_seconds() - members, time.process_time() - generator
    called, done = member.cpu_seconds() - called, len(latencies)
    return Load(
        done / seconds, median(latencies), 1e6 * members / done, generator / seconds, 1e6 * called / done
    )


def version_of(member: Member) -> int:
    """Return how many times the key was put."""
    found = member.post("/v3/kv/range", {"key": "a2V5"}).get("kvs", [{"version": 0}])
    return int(found[0]["version"])


def fill(cluster: Cluster, directory: Path) -> None:
    """Create the lease and the keys that the calls use. This also warms the cluster up."""
    leader = cluster.leader()
    leader.post("/v3/lease/grant", {"ID": LEASE, "TTL": TTL})
    while version_of(leader) < FIRST_LISTED_REVISION:
        run_load(cluster, Workload("put", 64, 64), 1, directory)
    for key in LISTED_KEYS:
        leader.post("/v3/kv/put", {"key": b64encode(key).decode(), "value": b64encode(VALUE).decode()})


def measure(directory: Path, works: Sequence[Workload], options: argparse.Namespace) -> dict[Workload, Loads]:
    """Return the results of each workload."""
    with side_by_side(directory, MEMBERS, options) as clusters:
        loads: dict[Workload, Loads] = {work: {name: [] for name in clusters} for work in works}
        for cluster in clusters.values():
            fill(cluster, directory)
        for number in range(options.rounds):
            for place, work in enumerate(works):
                for name in clusters if (place + number) % 2 else reversed(clusters):
                    loads[work][name].append(run_load(clusters[name], work, options.seconds, directory))
                latest = ", ".join(f"{name} {of[-1].rate:,.0f}/s" for name, of in loads[work].items())
                print(f"{number + 1}/{options.rounds} {work.name}: {latest}", file=sys.stderr, flush=True)
    return loads


def markdown(measured: dict[Workload, Loads], other: str) -> Iterator[str]:
    """Yield the lines of a table that compares raftkv with the system ``other``."""
    columns = [f"{other} /s", "raftkv /s", "ratio", "(rounds)", f"{other} p50, ms", "raftkv p50, ms"]
    columns += [f"{other} CPU, µs", "raftkv CPU, µs", "generator"]
    yield f"| call, in flight | {' | '.join(columns)} |"
    yield f"| --- |{' ---: |' * len(columns)}"
    for work, loads in measured.items():
        *pair, ratios = median_round(zip(loads[other], loads["raftkv"], strict=True), lambda load: load.rate)
        cells = [
            *(f"{load.rate:,.0f}" for load in pair),
            *ratios,
            *(f"{load.p50:.2f}" for load in pair),
            *(f"{load.cpu:.0f}" for load in pair),
            f"{100 * max(load.generator for load in pair):.0f} %",
        ]
        yield f"| {work.name} | {' | '.join(cells)} |"


def main(directory: Path, options: argparse.Namespace) -> None:
    if shutil.which("h2load") is None:
        raise BenchError(MISSING)
    measured = measure(directory, selected(options, WORKLOADS), options)
    *others, _ = next(iter(measured.values()))
    for other in others:
        print(*markdown(measured, other), "", sep="\n")
        print(versions(None if other == "etcd" else options.baseline), end="\n\n")
    if options.json is not None:
        found = {
            work.name: {system: [load._asdict() for load in of] for system, of in loads.items()}
            for work, loads in measured.items()
        }
        options.json.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    add_comparison_arguments(parser)
    run(main, parser.parse_args())
