"""``chaos run --node``: one run of a workload under the fault schedule, and its run directory."""

import asyncio
import shlex
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.chaos.checks.coverage import Thresholds
from raftkv.lab.chaos.errors import as_chaos_error
from raftkv.lab.chaos.nemesis.schedule import Schedule
from raftkv.lab.chaos.options import RunOptions, run_facts
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.report import write_reports
from raftkv.lab.chaos.report.run_dir import DIAGRAM, make_run_directory, write_run_directory
from raftkv.lab.chaos.run import Progress, judge, violation
from raftkv.lab.chaos.systems.maelstrom.clients import POLL_SECONDS, Clients
from raftkv.lab.chaos.systems.maelstrom.diagram import diagram
from raftkv.lab.chaos.systems.maelstrom.faults import RecoveringSchedule, kinds_for
from raftkv.lab.chaos.systems.maelstrom.history import ECHO, LIN_KV
from raftkv.lab.chaos.systems.maelstrom.network import MAX_TRACED, Network, Violation
from raftkv.lab.chaos.systems.maelstrom.node import parse_command
from raftkv.lab.checkers.formats.history_jsonl import write_history
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.lab.workloads.record import MAX_CLIENTS
from raftkv.viewer import render

TIMEOUT_SECONDS = 30.0
"""The default of ``--timeout``: seconds that nodes get to start, and to acknowledge the next request."""

CLIENTS_PER_NODE = 2
MAX_NODES = 25


async def execute(
    options: RunOptions, command: str, timeout_seconds: float, on_progress: Callable[[Progress], None]
) -> Record:
    """Run the nodes that ``command`` starts, and write the run directory whatever the outcome.

    Raises ``ConfigError``, before starting anything, if the options cannot be run.
    """
    words, workers = parse_command(command), options.clients or CLIENTS_PER_NODE * options.nodes
    if options.workload not in (ECHO, LIN_KV):
        raise ConfigError(f"--node has no workload {options.workload!r}; choose from: {LIN_KV}, {ECHO}")
    if options.nodes > MAX_NODES or workers >= MAX_CLIENTS:
        raise ConfigError(f"--node supports at most {MAX_NODES} nodes and {MAX_CLIENTS - 1} clients")
    kinds = kinds_for(options.faults, 1 if options.workload == ECHO else options.nodes)
    names = tuple((kind.name, kind.group) for kind in kinds)
    thresholds = Thresholds(names, options.seconds, options.min_ops, leaders=False)
    record = new_record(options, command, _repeat(options, command, timeout_seconds))
    record.facts |= {"clients": workers, "kinds": names}
    make_run_directory(options.out)
    async with watched() as watchdog:
        network = Network(
            words, options.nodes, options.out, watchdog, seed=options.seed, timeout=timeout_seconds
        )
        clients = Clients(network, options.workload, options.seed)
        schedule = RecoveringSchedule(network, kinds, options.seed, clock=network.clock, safe_revision=int)
        record.faults = schedule.records
        work = _work(clients, workers, schedule, options, on_progress)
        await record_run(work, clients, record, options.out, lambda: judge(record, thresholds))
    return record


def _repeat(options: RunOptions, command: str, timeout: float) -> list[str]:
    """Return the command that repeats the run from the same directory."""
    words = ["raftkv", "chaos", "run", "--node", command, *options.command()[5:]]
    return words if timeout == TIMEOUT_SECONDS else [*words, "--timeout", f"{timeout:g}s"]


def new_record(options: RunOptions, command: str, repeat: list[str]) -> Record:
    """Return the empty record of a run. The fact ``node`` marks it as a run with ``--node``."""
    system = " ".join(Path(word).name or word for word in shlex.split(command))
    facts = {"system": system, "node": command, "through": "stdin and stdout", "command": repeat}
    return Record(run_facts(options) | facts)


@asynccontextmanager
async def watched() -> AsyncIterator[Watchdog]:
    """Provide a watchdog, which kills the nodes and deletes their data even if this process is killed."""
    with as_chaos_error():
        watchdog = Watchdog("raftkv-nodes-")
    try:
        yield watchdog
    finally:
        await asyncio.to_thread(watchdog.close)  # noqa: TID251 - the harness is not simulated


async def record_run(
    work: Coroutine[Any, Any, None], clients: Clients, record: Record, out: Path, decide: Callable[[], None]
) -> None:
    """Run ``work`` on the nodes, check the history, and write ``out``. ``decide`` sets the verdict."""
    network = clients.network
    try:
        await network.run(work)
    except Violation as error:
        record.findings.append(violation(error.check, error.check, str(error)))
    except RaftKvError as error:
        record.error = str(error)
    except BaseException as error:
        record.error = "interrupted" if isinstance(error, asyncio.CancelledError) else repr(error)
        raise
    finally:
        stopped, calls = network.clock(), clients.calls
        record.findings.insert(0, clients.check())
        record.operations = [call.for_report(clients.workload) for call in calls]
        if clients.workload == LIN_KV:
            history = [call.operation() for call in calls]
            record.histories = {CasRegister.name: list(write_history(history, CasRegister()))}
        between, of_clients = network.counts["node"], network.counts["client"]
        record.facts["messages"] = {"between_nodes": between, "with_clients": of_clients}
        record.facts["messages"]["per_operation"] = round(between / max(1, len(calls)), 1)
        decide()
        write_run_directory(out, record)
        if record.verdict is RunVerdict.FAILED:
            (out / DIAGRAM).write_text(render(diagram(record, network, calls, stopped)), encoding="ascii")
        write_reports(out, record)


async def _work(
    clients: Clients,
    workers: int,
    schedule: Schedule,
    options: RunOptions,
    on_progress: Callable[[Progress], None],
) -> None:
    network, nodes = clients.network, clients.network.nodes
    kinds = (ECHO,) if clients.workload == ECHO else ("read", "write")
    async with clients.working(len(nodes), nodes, read_only=True):
        await clients.progress(1, kinds[:1], "after the start")
    # The run's time starts now. The reads so far changed nothing, so the history can do without them.
    network.restart_clock()
    clients.calls.clear()
    reporter = asyncio.create_task(_report(clients, schedule, options.seconds, on_progress))
    try:
        async with clients.working(workers, nodes):
            await schedule.run(options.seconds)
        async with clients.working(max(workers, len(nodes)), nodes):
            await _check_responsive(network)
            await clients.progress(options.min_ops, kinds, "after the last fault")
    finally:
        reporter.cancel()


async def _check_responsive(network: Network) -> None:
    """Wait until every node has printed another line. One that stays silent ends the run."""
    before = {node: node.lines for node in network.running.values()}
    deadline = network.clock() + network.timeout
    while silent := [node for node, lines in before.items() if node.lines == lines]:
        if network.clock() > deadline:
            silent[0].fail(f"hangs: it got requests, but printed nothing for {network.timeout:g} s")
        await asyncio.sleep(POLL_SECONDS)


async def _report(
    clients: Clients, schedule: Schedule, seconds: float, on_progress: Callable[[Progress], None]
) -> None:
    """Report progress once a second, and stop tracing before a violation would drop out of the trace."""
    network, reported, checked = clients.network, 0, 0
    while True:
        await asyncio.sleep(1.0)
        acknowledged = sum(call.outcome is Outcome.OK for call in clients.calls[reported:])
        reported, now = len(clients.calls), network.clock()
        phase = "run" if now < seconds else "heal"
        on_progress(Progress(phase, now, acknowledged, tuple(schedule.active), ""))
        if network.tracing and network.counts["node"] > checked + MAX_TRACED // 2:
            checked = network.counts["node"]
            network.tracing = clients.check().verdict.validity is not Validity.INVALID
