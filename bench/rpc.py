"""Compares raftkv with etcd over gRPC, with the same calls from the same load generator.

Both clusters have three members and run side by side. Each workload goes to one cluster and then the other
for S seconds, in K rounds; a row shows the round with the median ratio. Calls go to the leader, or with
"follower" to a follower. ``--baseline`` puts another checkout of raftkv in etcd's place, or with
``--etcd`` beside it. Every call has a deadline of 5 s, except on open streams, where clients set none.

The generator is h2load, with one connection per call in flight. "One connection" multiplexes all calls, as
etcd's client does. h2load opens a stream for each keepalive, so "open keepalive" uses open_streams.py, with
one stream on each connection. The table gives the generator's CPU use, and the CPU time of all three members
per call, which depends less on other load than the rate does. h2load ignores the gRPC status, so the response
bytes are checked, and the puts are counted in the store afterwards.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import time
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
from raftkv.schema.kv import PutRequest, RangeRequest
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseKeepAliveResponse

MEMBERS = 3
KEY = b"key"
LEASE, TTL = 7777, 3600
OPEN = "open keepalive"
MISSING = "the load generator h2load is missing; on Debian and Ubuntu: apt install nghttp2-client"
HEADERS = ("content-type: application/grpc", "te: trailers", "grpc-timeout: 5S")
CALLS = {
    "put": ("KV/Put", PutRequest(KEY, b"v" * 256)),
    "range": ("KV/Range", RangeRequest(KEY)),
    "keepalive": ("Lease/LeaseKeepAlive", LeaseKeepAliveRequest(LEASE)),
}
MIN_RESPONSE_BYTES = 27
"""A response has a header with two 64-bit ids, and so at least this size. A failed call has no data."""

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
    Workload("keepalive", 64, 64),
    Workload("keepalive", 64, 64, at_follower=True),
    Workload(OPEN, 64, 64),
    Workload(OPEN, 64, 1),
    Workload(OPEN, 64, 64, at_follower=True),
)


class Load(NamedTuple):
    """Calls per second, median latency in ms, the members' CPU µs per call, and the generator's CPU use."""

    rate: float
    p50: float
    cpu: float
    generator: float


Loads = dict[str, list[Load]]
"""A ``Load`` per round for each system, with raftkv last."""


def call_of(name: str) -> tuple[str, bytes]:
    """Return a call's path and its request, with gRPC's prefix."""
    method, message = CALLS[name]
    data = protobuf.encode(message)
    return f"/etcdserverpb.{method}", b"\0" + len(data).to_bytes(4) + data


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
    output = h2load(member, work, seconds, directory / "body", log)
    members, generator = cluster.cpu_seconds() - members_before, children_cpu_seconds() - generator_before
    rate, requests, data = _FINISHED.search(output), _REQUESTS.search(output), _DATA.search(output)
    if rate is None or requests is None or data is None or int(requests[3]) or not int(requests[1]):
        raise BenchError(f"h2load failed:\n{output}")
    done = int(requests[1])
    if int(data[1]) < done * MIN_RESPONSE_BYTES:
        raise BenchError(f"{work.name}: {done} responses have only {data[1]} bytes, so calls failed")
    if work.call == "put" and version_of(member) - puts < done:
        raise BenchError(f"{done} puts were acknowledged, but fewer were applied")
    latencies = [int(line.split("\t")[2]) / 1000 for line in log.read_text("ascii").splitlines()]
    return Load(float(rate[1]), median(latencies), 1e6 * members / done, generator / seconds)


def run_open_streams(cluster: Cluster, member: Member, work: Workload, seconds: int) -> Load:
    """Send keepalives on streams that stay open. Every response must have the lease's TTL."""
    ending = protobuf.encode(LeaseKeepAliveResponse(None, LEASE, TTL))
    size = {"streams": work.connections, "each": work.in_flight // work.connections, "seconds": seconds}
    members, generator = cluster.cpu_seconds(), time.process_time()
    latencies = open_streams.load(member.port, *call_of("keepalive"), ending, **size)
    members, generator = cluster.cpu_seconds() - members, time.process_time() - generator
    return Load(
        len(latencies) / seconds, median(latencies), 1e6 * members / len(latencies), generator / seconds
    )


def version_of(member: Member) -> int:
    """Return how many times the key was put."""
    found = member.post("/v3/kv/range", {"key": "a2V5"}).get("kvs", [{"version": 0}])
    return int(found[0]["version"])


def measure(directory: Path, works: Sequence[Workload], options: argparse.Namespace) -> dict[Workload, Loads]:
    """Return the results of each workload."""
    with side_by_side(directory, MEMBERS, options) as clusters:
        loads: dict[Workload, Loads] = {work: {name: [] for name in clusters} for work in works}
        for cluster in clusters.values():
            cluster.leader().post("/v3/lease/grant", {"ID": LEASE, "TTL": TTL})
            run_load(cluster, Workload("put", 64, 64), 1, directory)  # warms up, and creates the key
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
