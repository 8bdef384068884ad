"""Builds the components of a run with ``--node``, and runs scripts such as the stages of the Raft project."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from raftkv.errors import ConfigError
from raftkv.lab.chaos.checks.coverage import BETWEEN_NODES
from raftkv.lab.chaos.clients.generators import LARGE_VALUE, MAELSTROM_GENERATORS, SMALL_VALUES, Mix
from raftkv.lab.chaos.clients.keyed import Plan
from raftkv.lab.chaos.errors import as_chaos_error
from raftkv.lab.chaos.options import TIMEOUT_SECONDS, RunOptions, run_facts, workload_title
from raftkv.lab.chaos.record import Facts, Record, RunVerdict
from raftkv.lab.chaos.report.run_dir import DIAGRAM, MESSAGES
from raftkv.lab.chaos.run import Components, Run
from raftkv.lab.chaos.systems.maelstrom.clients import NodeClients
from raftkv.lab.chaos.systems.maelstrom.diagram import diagram
from raftkv.lab.chaos.systems.maelstrom.history import ECHO
from raftkv.lab.chaos.systems.maelstrom.journal import Journal
from raftkv.lab.chaos.systems.maelstrom.network import Latency, MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.node import parse_command
from raftkv.lab.chaos.systems.maelstrom.raft.diagnosis import Diagnosis
from raftkv.lab.chaos.systems.maelstrom.raft.observer import Observer
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.viewer import render

__all__ = ["TIMEOUT_SECONDS", "build", "new_record", "record_run", "watched"]

MIX = Mix(repeated=(*SMALL_VALUES, 0, LARGE_VALUE))
"""No value is negative, because Maelstrom sends none, and nodes written for it may use unsigned integers."""

BUSY_CLIENTS = 48
"""The clients of a busy spell. They pause between requests, so it takes many for requests to overlap."""


def build(options: RunOptions) -> Components:
    """Return the components, without starting anything. Raises ``ConfigError``."""
    words = parse_command(options.node or "")
    if options.workload not in MAELSTROM_GENERATORS:
        choices = ", ".join(map(workload_title, MAELSTROM_GENERATORS))
        raise ConfigError(f"--node has no workload {options.workload!r}; choose from: {choices}")
    nodes = options.node_names or options.nodes
    network = MessageNetwork(words, nodes, options.out, seed=options.seed, timeout=options.timeout)
    network.latency = Latency((options.latency or 0) / 1000, options.latency_dist)
    if options.workload == ECHO:  # it needs no messages between the nodes
        network.on_request |= BETWEEN_NODES
    plan = Plan.of(options, MAELSTROM_GENERATORS[options.workload], MIX, BUSY_CLIENTS)
    clients = NodeClients(network, options.workload, options.seed, plan)
    clients.min_ops = options.min_ops
    network.journal = Journal()
    parts = _components(clients, options.node or "", logs_messages=options.log_net_send)
    return parts._replace(explain=Diagnosis(network).conclude)


def _components(clients: NodeClients, command: str, *, logs_messages: bool = False) -> Components:
    network = clients.network

    def files(record: Record) -> dict[str, str]:
        found, has_failed = {}, record.verdict is RunVerdict.FAILED
        if has_failed:
            found[DIAGRAM] = render(diagram(record, network, clients.calls, network.stopped))
        if network.journal and (has_failed or logs_messages):
            found[MESSAGES] = network.journal.text(record, network.startup_seconds)
        return found

    facts: Facts = {"system": network.name, "node": command, "through": "stdin and stdout"}
    return Components(network, clients, facts=facts, files=files)


def new_record(options: RunOptions, command: str, repeat: list[str]) -> Record:
    """Return the empty record of a script's run, which the words ``repeat`` run again."""
    return Record(run_facts(options) | {"node": command, "command": repeat})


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
    work: Coroutine[Any, Any, None],
    clients: NodeClients,
    record: Record,
    out: Path,
    decide: Callable[[], None],
    *,
    observer: Observer | None,
) -> None:
    """Run a script on the nodes, check the history, and write ``out``. ``decide`` sets the verdict.

    The script's ``observer`` explains a failure. Without one, the messages are read as in a chaos run.
    """
    diagnosis = observer or Diagnosis(clients.network)

    def explain(record: Record) -> None:
        if record.verdict is RunVerdict.FAILED:
            diagnosis.conclude(record)

    parts = _components(clients, record.facts["node"])._replace(explain=explain)
    await Run(parts, record).run_into(out, work, decide)
