"""CPU time of a put, in microseconds by component, at the leader and at a follower.

The cluster has three members, and 64 connections send requests to the leader. In a first run, the kernel's
accounting gives each thread's CPU time per request. In a second run, py-spy samples the threads 100 times a
second. That slows them down, so the samples only apportion the first run's total. ``--flames`` adds a third
run for flame graphs. Two baselines are measured too: aiohttp with an empty response, and a plain fsync loop.

py-spy counts a thread that waits for a CPU as running, and most such waits begin in the event loop. So "event
loop" is overstated unless the last row is small compared with the total.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import generator
from compare import KEYS, LEASE, NAMES
from floor import empty_answer
from loads import load_keys
from systems import BenchError, fsync_loop, new_parser, run, running

PY_SPY = shutil.which("py-spy", path=f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', '')}")
MISSING = "the profiler py-spy is missing: pip install py-spy"
CONNECTIONS = 64
ROLES = ("leader", "follower")
ALL, WAITED = "**all**", "in addition: waiting for a CPU"

PARTS = {
    "HTTP parse": r"raftkv/server/api/|aiohttp/web_",
    "JSON decode": r"schema/json_decode",
    "checks": r"raftkv/server/service/|api/(routes|call_metrics)\.|tasks/quota",
    "waiting, the Ready loop": r"node/(node|loop|inbox|clock|known_leader)\.|^(LoopLatency|Turn)\.",
    "propose": r"node/proposals|^Node\.propose ",
    "consensus core": r"raftkv/raft/core",
    "WAL": r"node/writer|storage/disk|concurrent/futures/thread",
    "wire": r"raftkv/server/peer/|node/outbound",
    "apply": r"state/machine|^Applier\.",
    "reply": r"schema/json_encode|http/replies|^_encode .*http/gateway|^FastPathConnection\._send ",
    "event loop": r"raftkv/server/main\.",
}
"""Component -> pattern of the stack frames ("function (file:line)") that enter it; the last match wins.

A frame that matches no pattern, such as a codec's or a library's, belongs to its caller's component.
"""


class ThreadTimes(NamedTuple):
    """Seconds that a thread ran on a CPU, and seconds that it waited for one."""

    ran: float
    waited: float


def threads(pid: int) -> dict[int, ThreadTimes]:
    """Return the times of each thread of a process, by thread id."""
    found = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        ran, waited, _ = (task / "schedstat").read_text(encoding="ascii").split()
        found[int(task.name)] = ThreadTimes(int(ran) / 1e9, int(waited) / 1e9)
    return found


def part_of(stack: Sequence[str]) -> str:
    """Return the component of the innermost frame that matches one."""
    for frame in reversed(stack):
        for part, begins in reversed(PARTS.items()):
            if re.search(begins, frame):
                return part
    return "other"


def shares(samples: Path) -> dict[int, Counter[str]]:
    """Count each thread's samples by component. A line is "thread (NUMBER): NAME;FRAME;... COUNT"."""
    found: dict[int, Counter[str]] = {}
    for line in samples.read_text(encoding="utf-8").splitlines():
        stack, _, count = line.rpartition(" ")
        thread, *frames = stack.split(";")
        number = int(thread.partition("(")[2].partition(")")[0])
        found.setdefault(number, Counter())[part_of(frames)] += int(count)
    return found


def budget(
    before: Mapping[int, ThreadTimes],
    after: Mapping[int, ThreadTimes],
    requests: float,
    seen: Mapping[int, Counter[str]],
) -> dict[str, float]:
    """Return a member's rows: each thread's CPU time, divided among components by its samples."""
    rows = dict.fromkeys([*PARTS, "other", ALL, WAITED], 0.0)
    for thread, used in after.items():
        start = before.get(thread, ThreadTimes(0.0, 0.0))
        ran = 1e6 * (used.ran - start.ran) / requests
        parts = seen.get(thread, Counter(other=1))
        for part, count in parts.items():
            rows[part] += ran * count / parts.total()
        rows[ALL] += ran
        rows[WAITED] += 1e6 * (used.waited - start.waited) / requests
    return rows


# ---------------------------------------------------------------- loads


def run_load(url: str, kind: str, seconds: int) -> float:
    """Load one server to saturation and return the number of completed requests."""
    load = generator.load([url], kind, CONNECTIONS, seconds, value=256, keys=KEYS, seed=1)
    return load.rate * seconds


@contextmanager
def sampling(pid: int, seconds: int, file: Path, options: Sequence[str]) -> Iterator[None]:
    """Sample a process with py-spy during the block. Raises BenchError if py-spy fails."""
    command = [str(PY_SPY), "record", "--function", "--rate", "100", "--duration", str(seconds), *options]
    command += ["--pid", str(pid), "--output", str(file)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as spy:
        try:
            yield
            output, _ = spy.communicate()
        finally:
            spy.kill()
    if spy.returncode:
        raise BenchError(f"py-spy failed:\n{output}")


def set_title(file: Path, title: str) -> None:
    """Replace a flame graph's default title, py-spy's command line, which contains local paths."""
    text = file.read_text(encoding="utf-8")
    file.write_text(re.sub(r'(?<= id="title")([^>]*>)[^<]*', rf"\1{title}", text), encoding="utf-8")


def measure(directory: Path, kind: str, seconds: int, flames: Path | None) -> list[dict[str, float]]:
    """Return the rows for the leader and for a follower."""
    stacks = [directory / role for role in ROLES]
    pictures = [flames / f"{kind}s-{role}.svg" for role in ROLES] if flames is not None else []
    looks = [(stacks, ["--format", "raw", "--threads"])]
    looks += [(pictures, ["--format", "flamegraph"])] * bool(pictures)
    with running("raftkv", directory / "cluster", 3) as cluster:
        first = cluster.leader()
        leader, members = first.url, [first.pid, cluster.follower().pid]
        load_keys(leader, 0, KEYS)
        first.post("/v3/lease/grant", {"ID": LEASE, "TTL": 3600})
        before = [threads(pid) for pid in members]
        requests = run_load(leader, kind, seconds)
        after = [threads(pid) for pid in members]
        for files, options in looks:
            with ExitStack() as stack:
                for pid, file in zip(members, files, strict=True):
                    stack.enter_context(sampling(pid, seconds, file, options))
                run_load(leader, kind, seconds + 1)
        if cluster.leader() is not first:
            raise BenchError("the leader changed during the run")
    for role, picture in zip(ROLES, pictures, strict=False):
        set_title(picture, f"{NAMES[kind]}, {CONNECTIONS} connections: the {role}")
    return [
        budget(start, end, requests, shares(file))
        for start, end, file in zip(before, after, stacks, strict=True)
    ]


# ---------------------------------------------------------------- output


def table(kind: str, members: Sequence[Mapping[str, float]]) -> Iterator[str]:
    yield f"| {NAMES[kind]}, µs | {' | '.join(ROLES)} |"
    yield f"| --- |{' ---: |' * len(ROLES)}"
    for row in members[0]:
        yield f"| {row} | {' | '.join(f'{rows[row]:.0f}' for rows in members)} |"


def parse_arguments() -> argparse.Namespace:
    parser = new_parser(__doc__)
    parser.add_argument("--kind", choices=NAMES, default="put", help="of request (default: put)")
    parser.add_argument(
        "--seconds", type=int, default=20, metavar="S", help="duration of each run (default: 20)"
    )
    parser.add_argument("--flames", type=Path, metavar="DIR", help="write flame graphs to this directory")
    arguments = parser.parse_args()
    if arguments.flames is not None and not arguments.flames.is_dir():
        parser.error(f"--flames {arguments.flames}: no such directory")
    if arguments.seconds < 1:
        parser.error("--seconds must be at least 1")
    if PY_SPY is None:
        parser.error(MISSING)
    return arguments


def main(directory: Path, arguments: argparse.Namespace) -> None:
    sync = fsync_loop(directory) * 1e6
    empty = empty_answer(partial(run_load, kind=arguments.kind, seconds=arguments.seconds))
    members = measure(directory, arguments.kind, arguments.seconds, arguments.flames)
    print("\n".join(table(arguments.kind, members)))
    print(f"\nBaselines: {empty:.0f} µs for an empty aiohttp response, {sync:.0f} µs for an fsync.")


if __name__ == "__main__":
    run(main, parse_arguments())
