"""Compares raftkv with etcd over gRPC, with the same calls from the same load generator.

    .venv/bin/python bench/rpc.py [--rounds K] [--seconds S] [--json FILE] [--folder DIR]

Both clusters have three members and run side by side. Each workload goes to one leader and then the other for
S seconds, in K rounds; the result is the median of the per-round ratios. The generator is h2load, with one
connection per call in flight. "One connection" multiplexes all calls, as etcd's client does. h2load ignores
the gRPC status, so the puts are counted in the store afterwards.

Exit codes: 0 measured, even if a goal is missed; 1 the run is invalid; 2 h2load is missing.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles
from typing import NamedTuple

from systems import BenchError, Cluster, Member, System, running, unwind_on_signals

from raftkv.schema import protobuf
from raftkv.schema.kv import PutRequest, RangeRequest

SYSTEMS: tuple[System, ...] = ("etcd", "raftkv")
MEMBERS = 3
KEY = b"key"
MISSING = "the load generator h2load is missing; on Debian and Ubuntu: apt install nghttp2-client"
HEADERS = ("content-type: application/grpc", "te: trailers")
MESSAGES = {"Put": PutRequest(KEY, b"v" * 256), "Range": RangeRequest(KEY)}
_FINISHED = re.compile(r"finished in [^,]*, ([\d.]+) req/s")
_REQUESTS = re.compile(r"requests: \d+ total, \d+ started, (\d+) done, (\d+) succeeded, (\d+) failed")


class Workload(NamedTuple):
    """One row: a KV method, calls in flight, connections, and the goal as a fraction of etcd's rate."""

    method: str
    calls: int
    connections: int
    goal: float = 0.0

    @property
    def name(self) -> str:
        one = ", one connection" if self.connections < self.calls else ""
        return f"{self.method.lower()}, {self.calls}{one}"


WORKLOADS = (
    Workload("Put", 1, 1),
    Workload("Put", 64, 64, 0.25),
    Workload("Put", 256, 256, 0.2),
    Workload("Put", 64, 1),
    Workload("Range", 64, 64, 0.12),
    Workload("Range", 256, 256, 0.08),
    Workload("Range", 64, 1),
)


class Load(NamedTuple):
    """Calls per second, and the median latency in milliseconds."""

    rate: float
    p50: float


def run_load(member: Member, work: Workload, seconds: int, directory: Path) -> Load:
    """Load one method with h2load. Raises BenchError if calls fail."""
    data = protobuf.encode(MESSAGES[work.method])
    body, log = directory / "body", directory / "log"
    body.write_bytes(b"\0" + len(data).to_bytes(4) + data)
    log.unlink(missing_ok=True)
    before = version_of(member)
    output = subprocess.run(
        [
            *(
                "h2load",
                "-t1",
                f"-c{work.connections}",
                f"-m{work.calls // work.connections}",
                f"-D{seconds}",
            ),
            *(word for header in HEADERS for word in ("-H", header)),
            *("-d", str(body), f"--log-file={log}", f"{member.url}/etcdserverpb.KV/{work.method}"),
        ],
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    rate, requests = _FINISHED.search(output), _REQUESTS.search(output)
    if rate is None or requests is None or int(requests[3]):
        raise BenchError(f"h2load failed:\n{output}")
    if work.method == "Put" and version_of(member) - before < int(requests[2]):
        raise BenchError(f"{requests[2]} puts were acknowledged, but fewer were applied")
    latencies = [int(line.split("\t")[2]) / 1000 for line in log.read_text("ascii").splitlines()]
    return Load(float(rate[1]), quantiles(latencies, n=2)[0])


def version_of(member: Member) -> int:
    """Return how many times the key was put."""
    found = member.post("/v3/kv/range", {"key": "a2V5"}).get("kvs", [{"version": 0}])
    return int(found[0]["version"])


def measure(directory: Path, rounds: int, seconds: int) -> dict[Workload, dict[System, list[Load]]]:
    """Return a ``Load`` per round for each workload and system."""
    loads: dict[Workload, dict[System, list[Load]]] = {work: {"etcd": [], "raftkv": []} for work in WORKLOADS}
    with ExitStack() as stack:
        clusters: dict[System, Cluster] = {
            name: stack.enter_context(running(name, directory / name, MEMBERS)) for name in SYSTEMS
        }
        for number in range(rounds):
            for place, work in enumerate(WORKLOADS):
                for system in SYSTEMS if (place + number) % 2 else reversed(SYSTEMS):
                    loads[work][system].append(run_load(clusters[system].leader(), work, seconds, directory))
                latest = ", ".join(f"{name} {of[-1].rate:,.0f}/s" for name, of in loads[work].items())
                print(f"{number + 1}/{rounds} {work.name}: {latest}", file=sys.stderr, flush=True)
    return loads


def ratio(loads: dict[System, list[Load]], figure: str) -> float:
    """Return the median over the rounds of raftkv's figure as a multiple of etcd's."""
    pairs = zip(loads["raftkv"], loads["etcd"], strict=True)
    return median(getattr(ours, figure) / getattr(theirs, figure) for ours, theirs in pairs)


def markdown(measured: dict[Workload, dict[System, list[Load]]]) -> Iterator[str]:
    """Yield the lines of a table."""
    yield "| call, in flight | etcd /s | raftkv /s | ratio | goal | etcd p50 ms | raftkv p50 ms | ratio |"
    yield f"| --- |{' ---: |' * 7}"
    for work, loads in measured.items():
        rates = [median(load.rate for load in loads[system]) for system in SYSTEMS]
        latencies = [median(load.p50 for load in loads[system]) for system in SYSTEMS]
        cells = [
            *(f"{rate:,.0f}" for rate in rates),
            f"**{ratio(loads, 'rate'):.2f}**",
            f"{work.goal:g}" if work.goal else "-",
            *(f"{latency:.2f}" for latency in latencies),
            f"{ratio(loads, 'p50'):.2f}",
        ]
        yield f"| {work.name} | {' | '.join(cells)} |"


def main(arguments: Sequence[str] | None = None) -> int:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=3, metavar="K", help="default: 3")
    parser.add_argument(
        "--seconds", type=int, default=5, metavar="S", help="duration of each run (default: 5)"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="write all results to this file")
    parser.add_argument(
        "--folder", type=Path, default=Path.cwd(), metavar="DIR", help="directory for the data"
    )
    options = parser.parse_args(arguments)
    if shutil.which("h2load") is None:
        parser.error(MISSING)
    try:
        with tempfile.TemporaryDirectory(prefix=".raftkv-bench-", dir=options.folder) as directory:
            measured = measure(Path(directory), options.rounds, options.seconds)
    except (BenchError, OSError) as error:
        print(f"rpc.py: {error}", file=sys.stderr)
        return 1
    print("\n".join(markdown(measured)))
    if options.json is not None:
        found = {
            work.name: {system: [load._asdict() for load in of] for system, of in loads.items()}
            for work, loads in measured.items()
        }
        options.json.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
    return 0


if __name__ == "__main__":
    unwind_on_signals()
    raise SystemExit(main())
