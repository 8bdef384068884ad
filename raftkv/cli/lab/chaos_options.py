"""Turns the flags of ``chaos run`` and ``chaos matrix``, including Maelstrom's, into the options of a run."""

import argparse
import re
import shutil
import sys
from collections.abc import Sequence
from math import inf
from pathlib import Path

from raftkv.cli.args import Default, DefaultNumber, parse_seconds
from raftkv.errors import ConfigError
from raftkv.lab.chaos.checks.coverage import MIN_OPS
from raftkv.lab.chaos.from_options import MAX_NODES, TRANSACTIONAL
from raftkv.lab.chaos.options import MAELSTROM_NAMES, TIMEOUT_SECONDS, RunOptions, is_custom, workload_title
from raftkv.lab.checkers.elle.levels import level_of_list
from raftkv.platform import console

MAELSTROM_NODES, MAELSTROM_RATE, MAELSTROM_INTERVAL = 5, 5.0, 10.0
"""Maelstrom's defaults, for ``--bin``. For the interval, see ``_cause_of_spaced_faults``."""


def shared_options(
    arguments: argparse.Namespace, workload: str, faults: str, seconds: float, out: Path
) -> RunOptions:
    """Return the options that ``chaos run`` and ``chaos matrix`` both have. Raises ``ConfigError``."""
    endpoints = [url for text in arguments.endpoints for url in text.split(",") if url]
    if (arguments.system == "external") != bool(endpoints):
        raise ConfigError("--endpoints and --system external must be given together")
    if endpoints and (arguments.tls or arguments.auth):
        raise ConfigError("--tls and --auth apply only to nodes that the run starts, not to external ones")
    return RunOptions(
        arguments.system,
        arguments.nodes,
        workload,
        faults,
        seconds,
        arguments.seed,
        out,
        endpoints,
        arguments.through,
        tls=arguments.tls,
        auth=arguments.auth,
        core=arguments.core,
        min_ops=arguments.min_ops or MIN_OPS,
    )


def run_options(arguments: argparse.Namespace, out: Path) -> RunOptions:
    """Return the options of ``chaos run``. Raises ``ConfigError``."""
    as_maelstrom, node = arguments.bin is not None, _command(arguments)
    count, names = _nodes(arguments, MAELSTROM_NODES if as_maelstrom else arguments.nodes)
    faults = "none" if as_maelstrom and isinstance(arguments.faults, Default) else str(arguments.faults)
    options = shared_options(
        arguments, _workload(arguments, node), faults, parse_seconds(arguments.time), out
    )
    interval = 0.0
    if arguments.nemesis_interval is not None:
        interval = parse_seconds(arguments.nemesis_interval, "--nemesis-interval")
    usual_rate = MAELSTROM_RATE if as_maelstrom else inf
    # Maelstrom takes --consistency-models with every workload, and uses it only for transactions.
    ignores_consistency = as_maelstrom and workload_title(options.workload) not in TRANSACTIONAL
    options = options._replace(
        nodes=count,
        node_names=names,
        node=node,
        model=arguments.model,
        clients=_clients(arguments.clients or ("1n" if as_maelstrom else ""), count),
        timeout=parse_seconds(arguments.timeout, "--timeout") if arguments.timeout else TIMEOUT_SECONDS,
        consistency="" if ignores_consistency else _consistency(arguments.consistency),
        rate=usual_rate if arguments.rate is None else arguments.rate,
        overtime=isinstance(arguments.time, Default),
        nemesis_interval=interval,
        latency=_latency(arguments, as_maelstrom=as_maelstrom),
        latency_dist=str(arguments.latency_dist),
        availability=arguments.availability,
        key_count=arguments.key_count,
        max_txn_length=arguments.max_txn_length,
        max_writes_per_key=arguments.max_writes_per_key,
        log_net_send=arguments.log_net_send and node is not None,
    )
    if as_maelstrom and faults != "none" and not interval and (cause := _cause_of_spaced_faults(options)):
        return options._replace(nemesis_interval=MAELSTROM_INTERVAL, interval_cause=f"--bin with {cause}")
    return options


def _latency(arguments: argparse.Namespace, *, as_maelstrom: bool) -> float | None:
    """Return the latency, or None if no flag has set it. ``--bin`` sets Maelstrom's default."""
    is_unset = isinstance(arguments.latency, DefaultNumber) and isinstance(arguments.latency_dist, Default)
    return None if is_unset and not as_maelstrom else float(arguments.latency)


def _cause_of_spaced_faults(options: RunOptions) -> str:
    """Return an option with which a correct node serves too few requests unless the faults pause, or ""."""
    causes = {
        "--availability": options.availability > 0,
        "fewer than three nodes": options.nodes < 3,
        "fewer clients than nodes": options.clients < options.nodes,
        f"--rate under {MAELSTROM_RATE:g}": options.rate < MAELSTROM_RATE,
        f"--time under {MAELSTROM_INTERVAL:g}s": options.seconds < MAELSTROM_INTERVAL,
    }
    return next((words for words, applies in causes.items() if applies), "")


def _command(arguments: argparse.Namespace) -> str | None:
    """Return the command line of a node, from ``--node`` or from ``--bin`` and its arguments."""
    if arguments.bin is None:
        if arguments.words:
            advice = "a node's command needs quotes, as in --node 'python3 node.py'"
            raise ConfigError(f"unexpected argument {arguments.words[0]!r}; {advice}")
        return None if arguments.node is None else str(arguments.node)
    if arguments.node is not None:
        raise ConfigError("give either --bin or --node")
    if not Path(arguments.bin).is_file():
        raise ConfigError(f"--bin {arguments.bin}: there is no such file; for a command line, use --node")
    path = str(Path(arguments.bin).absolute())
    needs_python = path.endswith(".py") and not shutil.which(path)
    program = [sys.executable, path] if needs_python else [path]
    return console.join([*program, *arguments.words])


def _nodes(arguments: argparse.Namespace, usual: int) -> tuple[int, Sequence[str]]:
    """Return the number of nodes, and their names unless they are n1, n2, ..."""
    text = arguments.nodes if isinstance(arguments.nodes, str) else str(usual)
    if arguments.node_count:
        return arguments.node_count, [f"n{number}" for number in range(min(arguments.node_count, MAX_NODES))]
    if re.fullmatch(r"[1-9][0-9]{0,8}", text):
        return int(text), ()
    names = [name.strip() for name in text.split(",")]
    if len(set(names)) < len(names) or not all(
        re.fullmatch(r"(?!c\d+$)[A-Za-z][\w.-]{0,39}", one) for one in names
    ):
        raise ConfigError(f"--nodes {text}: give a positive number, or different names such as n1,n2,n3")
    return len(names), names


def _workload(arguments: argparse.Namespace, node: str | None) -> str:
    """Return the workload. The default, ``mixed``, needs etcd's API, so other systems get their own."""
    workload: str = arguments.workload
    if node is not None:
        workload = "register" if workload == "mixed" else workload
        return MAELSTROM_NAMES.get(workload, workload)
    if workload == "mixed" and is_custom(arguments.system):
        return "custom" if arguments.model else "register"
    return workload


def _clients(text: str, nodes: int) -> int:
    if not text:
        return 0
    if not (found := re.fullmatch(r"([1-9][0-9]{0,8})(n?)", text)):
        raise ConfigError(f"--clients {text}: give a positive number, or a number per node such as 2n")
    number, per_node = found.groups()
    return int(number) * nodes if per_node else int(number)


def _consistency(text: str) -> str:
    """Return the level that implies all the listed ones, or "" if there are none."""
    try:
        return level_of_list(text).name if text else ""
    except ValueError as error:
        raise ConfigError(f"--{error}") from None
