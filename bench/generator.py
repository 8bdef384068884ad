"""Runs the load generator wrk, one process per target member, and parses its results."""

import json
import resource
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from systems import BenchError

SCRIPT = Path(__file__).with_name("requests.lua")


class Load(NamedTuple):
    """Requests per second, latencies in milliseconds, and the generator's CPU use (1.0 is one core).

    ``cpu`` is the members' CPU time per request in µs, if the caller has measured it.
    """

    rate: float
    p50: float
    p99: float
    worst: float
    generator: float
    requests: int
    cpu: float = 0.0


def load(
    urls: Sequence[str],
    kind: str,
    connections: int,
    seconds: float,
    *,
    value: int,
    keys: int,
    seed: int,
    token: str = "",
) -> Load:
    """Send requests of one ``kind`` (see requests.lua), dividing the connections among ``urls``.

    Raises BenchError if a request fails, or if wrk is missing.
    """
    if shutil.which("wrk") is None:
        raise BenchError("the load generator wrk is missing; on Debian and Ubuntu: apt install wrk")
    each, more = divmod(connections, len(urls))
    before = children_cpu_seconds()
    with ExitStack() as stack:
        runs = [
            stack.enter_context(
                running_wrk(url, each + (place < more), seconds, [kind, value, keys, seed + place, token])
            )
            for place, url in enumerate(urls)
        ]
        results = [wrk_result(run) for run in runs]
    if any(result["failed"] or result["refused"] for result in results):
        raise BenchError(f"{kind}: requests failed: {results}")
    took = max(result["microseconds"] for result in results) / 1e6
    # Percentiles cannot be combined, so report those of the slowest process.
    p50, p99, worst = (max(result[name] for result in results) / 1000 for name in ("p50", "p99", "max"))
    answered = sum(result["requests"] for result in results)
    return Load(answered / took, p50, p99, worst, (children_cpu_seconds() - before) / took, answered)


@contextmanager
def running_wrk(
    url: str, connections: int, seconds: float, arguments: Sequence[object]
) -> Iterator[subprocess.Popen[str]]:
    """Start wrk, and kill it when the block exits."""
    command = ["wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "-s", str(SCRIPT), url, "--"]
    with subprocess.Popen(
        [*command, *map(str, arguments)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def wrk_result(process: subprocess.Popen[str]) -> dict[str, int]:
    """Wait for wrk, and return the line that its script printed. Raises BenchError."""
    output, _ = process.communicate()
    lines = output.splitlines()
    if process.returncode or not lines or not lines[-1].startswith("{"):
        raise BenchError(f"wrk failed (exit code {process.returncode}):\n{output}")
    result: dict[str, int] = json.loads(lines[-1])
    return result


def children_cpu_seconds() -> float:
    """Return the CPU seconds used by child processes that have exited."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return children.ru_utime + children.ru_stime
