"""A chaos run whose kills are timed: during recovery, and while a snapshot is written or received.

    python -m tests.tools.killing --out DIR [--rounds 15] [--seed 1] [--check-rules]

Three members run the workload ``kv`` with small WAL segments and frequent snapshots. Besides the usual
checks, idle members must keep a bounded number of files, and ``raftkv wal verify`` must accept their logs.
The exit code is 1 if a check fails, or if a kind of kill never hit its moment.
"""

import argparse
import asyncio
import os
import signal
import sys
import time
from functools import partial
from math import inf
from pathlib import Path
from random import Random

from raftkv.lab.chaos.checks.verdict import violation
from raftkv.lab.chaos.interface import Capability, Effect
from raftkv.lab.chaos.nemesis import targets
from raftkv.lab.chaos.nemesis.catalogue import KINDS, Kind, Lane
from raftkv.lab.chaos.nemesis.schedule import FaultSchedule
from raftkv.lab.chaos.options import RunOptions, run_facts
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.run import Run
from raftkv.lab.chaos.systems.etcd.build import components
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.cluster.launcher import raftkv_program
from raftkv.lab.outputs import make_result_directory
from tests.e2e.processes import environment

SEGMENT_BYTES = 64 * 1024
SNAPSHOT_COUNT = 200
TAIL_ENTRIES = 100

MAX_FILES = {"snap/*.snap": 3 + 4, "wal/*.wal": 12, "snap/*.draft": 0, "snap/*.part": 0}
"""The files that an idle member may keep.

Snapshots are the registered ones, and those fetched in the last 30 s. Segments are those after the oldest
snapshot, the tail and a spare.
"""

WAIT_SECONDS = 30.0

ATTEMPTS = 20
"""Snapshots at which a kill is aimed. A small one takes milliseconds, and is easily missed."""


def files(node, pattern):
    return list(node.data.glob(f"member/{pattern}"))


def stop_with_file(node, pattern):
    """Stop a node's process at a moment when it has a matching file. Give up once its snapshots change."""
    deadline, before = time.monotonic() + WAIT_SECONDS, set(files(node, "snap/*.snap"))
    while time.monotonic() < deadline and before >= set(files(node, "snap/*.snap")):
        if files(node, pattern):
            os.kill(node.process.pid, signal.SIGSTOP)
            time.sleep(0.01)  # for a system call in progress
            if files(node, pattern):
                return True
            os.kill(node.process.pid, signal.SIGCONT)
        time.sleep(0.0005)
    return False


class KillWriting(targets.NodeFault):
    """Kills the chosen nodes while the first of them writes a snapshot."""

    pattern, effect, hits = "snap/*.draft", "killed while writing a snapshot", 0

    async def _inject(self, random):
        node = self._system.by_name[self._names[0]]
        for _ in range(ATTEMPTS):
            await self._prepare()
            if await asyncio.to_thread(stop_with_file, node, self.pattern):
                break
        await self._system.kill(self._names)
        self.hits = len(files(node, self.pattern))
        return f"kill -9 of {', '.join(self._names)}"

    async def _prepare(self):
        pass

    async def _recover(self):
        await self._system.start(self._names)
        return [Effect(self.effect, self.hits)]


class KillReceiving(KillWriting):
    """Keeps a node down until it needs a snapshot, and kills it again while it receives one."""

    pattern, effect = "snap/*.part", "killed while receiving a snapshot"

    async def _prepare(self):
        system = self._system
        await system.kill(self._names)
        needed, deadline = await self._applied() + 3 * SNAPSHOT_COUNT, system.clock() + WAIT_SECONDS
        while await self._applied() < needed and system.clock() < deadline:
            await asyncio.sleep(0.1)
        await system.launch(self._names[0])

    async def _applied(self):
        return max(state.applied for state in await self._system.poll())


class KillRecovering(KillWriting):
    """Kills the chosen nodes, and again at a random moment of their next start."""

    effect = "killed before it served again"

    async def _inject(self, random):
        system = self._system
        await system.kill(self._names)
        for name in self._names:
            await system.launch(name)
        await asyncio.sleep(random.uniform(0, 1.0))
        self.hits = sum(not state.role for state in await system.poll() if state.name in self._names)
        await system.kill(self._names)
        return f"kill -9 of {', '.join(self._names)}, twice"


TIMED = [
    Kind(name, "kill", Capability.PROCESSES, Lane.LIFECYCLE, partial(fault, choose), outage=True)
    for name, fault, choose in (
        ("kill-writing", KillWriting, targets.some),
        ("kill-receiving", KillReceiving, targets.one),
        ("kill-recovering", KillRecovering, targets.some),
    )
]


class Rounds(FaultSchedule):
    """Each kind of fault once in each round, in random order. The cluster usually recovers in between."""

    def __init__(self, system, kinds, traffic, seed, *, rounds, facts):
        super().__init__(system, kinds, traffic, seed)
        self._rounds, self._facts = rounds, facts

    async def run(self, seconds):
        random, self._end = self._random, inf
        for _ in range(self._rounds):
            for kind in random.sample(self.kinds, len(self.kinds)):
                await self._run_fault(kind, 1.0)
                if random.random() < 0.7:
                    await self._system.heal()
        await self._system.heal()
        self._facts["time"] = self._system.clock()  # the verdict and the report cover this much of the run


class Files:
    """The check of the members' files. It stops the members, so it comes last."""

    def __init__(self, system):
        self._system, self._problems = system, []

    async def observe(self):
        pass

    def check_for_violation(self):
        return False

    async def settle(self, record):
        system = self._system
        deadline = system.clock() + WAIT_SECONDS
        while (problems := self._too_many()) and system.clock() < deadline:
            await asyncio.sleep(0.1)
        await system.kill(system.nodes)
        for node in system.by_name.values():
            command = [sys.executable, "-m", "raftkv", "wal", "verify", str(node.data)]
            pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
            process = await asyncio.create_subprocess_exec(*command, env=environment(), **pipes)
            output, _ = await process.communicate()
            problems += [f"{node.name}: wal verify: {output.decode()}"] if process.returncode else []
        self._problems = problems

    def _too_many(self):
        return [
            f"{node.name} keeps {count} files {pattern}"
            for node in self._system.by_name.values()
            for pattern, most in MAX_FILES.items()
            if (count := len(files(node, pattern))) > most
        ]

    def conclude(self, record):
        record.findings += [violation("files", "files", text) for text in self._problems]


async def run(out, rounds, seed, *, check_rules=False):
    """Do a run, and return its record and the kinds of fault that had no effect."""
    member = (sys.executable, "-m", "tests.e2e.member", str(SEGMENT_BYTES), str(TAIL_ENTRIES), "serve")
    program = raftkv_program()._replace(arguments=member, environment=environment())
    flags = ["--heartbeat-interval", "50", "--election-timeout", "400"]
    flags += ["--snapshot-count", str(SNAPSHOT_COUNT), "--check-rules", str(check_rules).lower()]
    system = Cluster(program, 3, out, Random(seed), flags)
    options = RunOptions("raftkv", 3, "kv", "kill,compact", 1.0, seed, out, clients=12)
    parts = components(system, options)
    kinds = [*TIMED, *(kind for kind in KINDS if kind.name in ("kill-majority", "compact"))]
    facts = {"clients": parts.clients.count, "kinds": [[kind.name, kind.group] for kind in kinds]}
    chaos = Run(parts._replace(checks=(*parts.checks, Files(system))), Record(run_facts(options) | facts))
    nemesis = Rounds(system, kinds, parts.clients.traffic, seed, rounds=rounds, facts=chaos.record.facts)
    make_result_directory(out)
    await chaos.run_into(out, chaos.under_faults(nemesis, lambda progress: None))
    return chaos.record, [kind.name for kind in nemesis.missed()]


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--out", type=Path, required=True, metavar="DIR", help="for the report and the logs")
    parser.add_argument("--rounds", type=int, default=15, help="of all kinds of kill (default %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="seed for the kills (default %(default)s)")
    parser.add_argument("--check-rules", action="store_true", help="check Raft's invariants at every step")
    options = parser.parse_args()
    record, missed = asyncio.run(
        run(options.out, options.rounds, options.seed, check_rules=options.check_rules)
    )
    lines = [f"{fault.kind}: {fault.detail}; {dict(fault.effects) or fault.error}" for fault in record.faults]
    lines += [*record.reasons, *(f"{kind} had no effect" for kind in missed), record.error]
    print(*filter(None, lines), f"{record.verdict}: {options.out / 'report.html'}", sep="\n")  # noqa: T201
    return int(record.verdict != RunVerdict.PASSED or bool(missed))


if __name__ == "__main__":
    sys.exit(main())
