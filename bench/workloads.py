"""The workloads of ``rpc.py``. Each prepares its keys, works while a meter runs, and returns its count."""

import re
import selectors
import shutil
import subprocess
import tempfile
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import NamedTuple

import fleet
from grpc_client import TIMEOUT_SECONDS, Connection, framed
from systems import BenchError, Cluster, Member

from raftkv.schema import json_encode, protobuf
from raftkv.schema.cluster import MemberListRequest
from raftkv.schema.kv import (
    Compare,
    CompareResult,
    CompareTarget,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest
from raftkv.schema.maintenance import SnapshotRequest, StatusRequest
from raftkv.schema.watch import WatchCreateRequest, WatchRequest, WatchResponse
from raftkv.server.state.mvcc.slicing import batches

KEY, VALUE = b"key", b"v" * 256
LEASE, TTL = 7777, 3600
PAGE_KEYS = 500
FIRST_LISTED_REVISION = 17_000
IN_FLIGHT_PUTS = 100

MIN_RESPONSE_BYTES = 27
"""A response has a header with two 64-bit ids, and so at least this size. A failed call has no data."""

QUIET_SECONDS, QUIET_CPU_SECONDS = 0.12, 0.01
"""A cluster is idle if it uses less CPU time in that period. raftkv holds long work back for less."""

MISSING = "the load generator h2load is missing; on Debian and Ubuntu: apt install nghttp2-client"
GRPC_HEADERS = ("content-type: application/grpc", "te: trailers", "grpc-timeout: 5S")
_REQUESTS = re.compile(r"requests: \d+ total, \d+ started, (\d+) done, \d+ succeeded, 0 failed")
_DATA = re.compile(r"\((\d+)\) data")


class Trial:
    """One run of a workload on one cluster. ``prefix`` is unused; a repeated call lasts ``duration``."""

    def __init__(self, cluster: Cluster, prefix: bytes, duration: int) -> None:
        self.cluster, self.prefix, self.duration = cluster, prefix, duration
        self.leader = cluster.leader()
        self.seconds = self.cpu_seconds = 0.0

    @contextmanager
    def metered(self) -> Iterator[None]:
        """Measure the block's time, and the members' CPU time until they are idle again."""
        before, begin = self._cpu_seconds_when_idle(), time.perf_counter()
        yield
        self.seconds = time.perf_counter() - begin
        self.cpu_seconds = self._cpu_seconds_when_idle() - before

    def _cpu_seconds_when_idle(self) -> float:
        deadline = time.perf_counter() + TIMEOUT_SECONDS
        while time.perf_counter() < deadline:
            before = self.cluster.cpu_seconds()
            time.sleep(QUIET_SECONDS)
            if (after := self.cluster.cpu_seconds()) - before < QUIET_CPU_SECONDS:
                return after
        raise BenchError(f"{self.cluster.system} did not become idle")


class Workload(NamedTuple):
    """One row. ``run`` returns how many calls it made, or how many of what the name says."""

    name: str
    run: Callable[[Trial], int]


def numbered(prefix: bytes, count: int) -> list[bytes]:
    return [b"%s%06d" % (prefix, number) for number in range(count)]


def put_op(key: bytes) -> RequestOp:
    return RequestOp(request_put=PutRequest(key, VALUE))


def put_each(
    member: Member, keys: list[bytes], value: bytes = VALUE, in_flight: int = IN_FLIGHT_PUTS
) -> None:
    """Put each key in a revision of its own."""
    with Connection(member.port) as connection:
        for some in batches(keys, in_flight):
            connection.call("KV/Put", (framed(PutRequest(key, value)) for key in some), MIN_RESPONSE_BYTES)


def put_in_txns(member: Member, keys: list[bytes]) -> None:
    with Connection(member.port) as connection:
        for some in batches(map(put_op, keys), IN_FLIGHT_PUTS):
            connection.call("KV/Txn", [framed(TxnRequest(success=some))], MIN_RESPONSE_BYTES)


LISTED = numbered(b"list/", 5001)


def fill(cluster: Cluster) -> None:
    """Create the lease and the keys that the repeated calls use. This also warms the cluster up."""
    leader = cluster.leader()
    leader.post("/v3/lease/grant", {"ID": LEASE, "TTL": TTL})
    put_each(leader, [KEY] * FIRST_LISTED_REVISION + LISTED)


# ---------------------------------------------------------------- one call, repeated by h2load


class Call(NamedTuple):
    """A gRPC method or a JSON path, and its request. ``values`` are in a response; ``writes`` puts KEY."""

    method: str
    request: object
    values: int = 0
    writes: bool = False
    in_flight: int = 16

    def __call__(self, trial: Trial) -> int:
        leader, puts = trial.leader, version_of(trial.leader)
        with trial.metered():
            output = self._h2load(leader, trial.duration)
        requests, data = _REQUESTS.search(output), _DATA.search(output)
        if requests is None or data is None or not (done := int(requests[1])):
            raise BenchError(f"h2load failed:\n{output}")
        if int(data[1]) < done * (MIN_RESPONSE_BYTES + self.values * len(VALUE)):
            raise BenchError(f"{self.method}: {done} responses have only {data[1]} bytes, so calls failed")
        if self.writes:
            if version_of(leader) - puts < done:
                raise BenchError(f"{done} puts were acknowledged, but fewer were applied")
            revision = leader.status()["header"]["revision"]
            leader.post("/v3/kv/compaction", {"revision": revision, "physical": True}, TIMEOUT_SECONDS)
        return done

    def _h2load(self, member: Member, seconds: int) -> str:
        if shutil.which("h2load") is None:
            raise BenchError(MISSING)
        if self.method.startswith("/"):
            body, options = json_encode.encode(self.request), ["--h1", f"-c{self.in_flight}"]
            url = member.url + self.method
        else:
            body, options = framed(self.request), ["-c1", f"-m{self.in_flight}"]
            options += [word for header in GRPC_HEADERS for word in ("-H", header)]
            url = f"{member.url}/etcdserverpb.{self.method}"
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            file.write(body)
            command = ["h2load", "-t1", f"-D{seconds}", "-d", file.name, *options, url]
            return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def version_of(member: Member) -> int:
    """Return how many times KEY was put."""
    return int(member.post("/v3/kv/range", {"key": "a2V5"})["kvs"][0]["version"])


# ---------------------------------------------------------------- sequences of calls


def backup(trial: Trial) -> int:
    keys = numbered(b"backup/", 50_000)
    if "kvs" not in trial.leader.post("/v3/kv/range", {"key": b64encode(keys[-1]).decode()}):
        put_in_txns(trial.leader, keys)
    with Connection(trial.leader.port) as connection, trial.metered():
        connection.call("Maintenance/Snapshot", [framed(SnapshotRequest())], len(keys) * len(VALUE))
    return 1


def lists_read_once(trial: Trial) -> int:
    keys = numbered(trial.prefix, 20 * PAGE_KEYS)
    put_each(trial.leader, keys)
    requests = [framed(RangeRequest(page[0], page[-1] + b"\0")) for page in batches(keys, PAGE_KEYS)]
    with Connection(trial.leader.port) as connection, trial.metered():
        connection.call("KV/Range", requests, PAGE_KEYS * len(VALUE))
    return len(requests)


def paging(trial: Trial) -> int:
    """List as Kubernetes does: each page at the same past revision, and up to the end of the prefix."""
    keys = numbered(trial.prefix, 40 * PAGE_KEYS)
    put_in_txns(trial.leader, keys)
    revision = int(trial.leader.status()["header"]["revision"])
    put_each(trial.leader, [KEY])
    with Connection(trial.leader.port) as connection, trial.metered():
        for first in keys[::PAGE_KEYS]:
            request = RangeRequest(first, keys[-1] + b"\0", limit=PAGE_KEYS, revision=revision)
            connection.call("KV/Range", [framed(request)], PAGE_KEYS * len(VALUE))
    return len(keys)


def creating_watches(trial: Trial) -> int:
    requests = [framed(WatchRequest(WatchCreateRequest(key))) for key in LISTED[:2000]]
    created, left = protobuf.encode(WatchResponse(created=True)), len(requests)
    with Connection(trial.leader.port) as connection, trial.metered():
        connection.open("Watch/Watch", b"".join(requests))
        while left > 0:
            left -= connection.count(created)
    return len(requests)


def events(range_of: Callable[[int], tuple[bytes, bytes]], trial: Trial) -> int:
    """Put keys through the leader, while 200 clients of a follower each watch ``range_of(number)``."""
    ranges = [[fleet.PREFIX + bound for bound in range_of(number)] for number in range(200)]
    keys = [fleet.PREFIX + b"m%04d" % (number * 7919 % 1000) for number in range(2000)]
    wanted = sum(start <= key < end for start, end in ranges for key in keys)
    watches = [WatchCreateRequest(start, end) for start, end in ranges]
    with fleet.watching(trial.cluster.follower(), watches) as received, trial.metered():
        deadline = time.perf_counter() + TIMEOUT_SECONDS
        put_each(trial.leader, keys, VALUE[:100], in_flight=50)
        while received() < wanted:
            if time.perf_counter() > deadline:
                raise BenchError(f"{trial.cluster.system} sent only {received()} of {wanted} events")
            time.sleep(0.002)
    return wanted


def keepalives(trial: Trial, *, streams: int, each: int, at_follower: bool = False) -> int:
    """Keep ``each`` keepalives in flight on streams that stay open. Only those with the lease's TTL count."""
    member, request = trial.cluster.follower() if at_follower else trial.leader, LeaseKeepAliveRequest(LEASE)
    renewed, message, done = protobuf.encode(LeaseKeepAliveResponse(None, LEASE, TTL)), framed(request), 0
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        connections = [stack.enter_context(Connection(member.port)) for _ in range(streams)]
        with trial.metered():
            for connection in connections:
                connection.open("Lease/LeaseKeepAlive", message * each)
                selector.register(connection.socket, selectors.EVENT_READ, connection)
            end = time.perf_counter() + trial.duration
            while (left := end - time.perf_counter()) > 0:
                for key, _ in selector.select(left):
                    if count := key.data.count(renewed):
                        key.data.send(message * count)
                        done += count
    if not done:
        raise BenchError("no keepalive was answered")
    return done


# ---------------------------------------------------------------- the rows

_WRITTEN = [KEY, *numbered(b"txn/", 127)]
_READS = TxnRequest(success=[RequestOp(request_range=RangeRequest(key)) for key in LISTED[:64]])
_PUTS = TxnRequest(success=[put_op(key) for key in _WRITTEN])
_ALWAYS = partial(Compare, CompareResult.GREATER, CompareTarget.CREATE, create_revision=-1)
_NESTED = TxnRequest(  # in the form that ``raftkv import`` sends
    success=[RequestOp(request_txn=TxnRequest([_ALWAYS(key)], [put_op(key)])) for key in _WRITTEN[:127]]
)

WORKLOADS = (
    Workload("backup", backup),  # first, while both systems have the same history
    Workload("range of a key, 64", Call("KV/Range", RangeRequest(KEY), values=1, in_flight=64)),
    *(
        Workload(f"list of {count}", Call("KV/Range", RangeRequest(LISTED[0], LISTED[count]), values=count))
        for count in (100, 500, 5000)
    ),
    Workload("list of 500, read once", lists_read_once),
    Workload("key, in pages of 500", paging),
    Workload("txn of 64 reads", Call("KV/Txn", _READS, values=64)),
    Workload("txn of 64 reads, JSON", Call("/v3/kv/txn", _READS, values=64)),
    Workload("time to live", Call("Lease/LeaseTimeToLive", LeaseTimeToLiveRequest(LEASE))),
    Workload("status", Call("Maintenance/Status", StatusRequest())),
    Workload("member list", Call("Cluster/MemberList", MemberListRequest())),
    Workload("keepalive, 64", partial(keepalives, streams=1, each=64)),
    Workload("keepalive, 64 clients, follower", partial(keepalives, streams=64, each=1, at_follower=True)),
    Workload("new watch", creating_watches),
    Workload("event, 200 ranges over the same keys", partial(events, lambda n: (b"a%04d" % n, b"z%04d" % n))),
    Workload(
        "event, 200 half-overlapping ranges",
        partial(events, lambda n: (b"m%04d" % (n * 5 // 2), b"m%04d" % (n * 5 // 2 + 500))),
    ),
    Workload("put, 1", Call("KV/Put", PutRequest(KEY, VALUE), writes=True, in_flight=1)),
    Workload("put, 64", Call("KV/Put", PutRequest(KEY, VALUE), writes=True, in_flight=64)),
    Workload("txn of 128 puts", Call("KV/Txn", _PUTS, writes=True)),
    Workload("txn of 127 nested txns, JSON", Call("/v3/kv/txn", _NESTED, writes=True)),
)
