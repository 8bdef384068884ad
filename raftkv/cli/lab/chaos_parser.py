"""The arguments of ``raftkv chaos``."""

import argparse
from typing import Any

from raftkv.cli.words import JSON, Later, positive, verb


def add_chaos(verbs: Any) -> None:
    """Add the verb with its actions."""
    chaos = verbs.add_parser(
        "chaos",
        help="run real processes under faults and check what clients were told",
        description="Run real processes under faults, of raftkv or etcd, and check what clients were told.",
        allow_abbrev=False,
    )
    actions = chaos.add_subparsers(title="actions", metavar="ACTION", required=True)
    run = verb(actions, "run", "run one workload under faults", Later("lab.chaos.run", "run"), JSON)
    _add_system(run)
    run.add_argument("--workload", default="mixed", metavar="NAME", help="what clients do (default: mixed)")
    run.add_argument(
        "--faults", default="all", metavar="LIST", help="all, none, or groups: kill,pause,.. (default: all)"
    )
    run.add_argument("--time", default="60s", metavar="T", help="how long clients work (default: 60s)")
    run.add_argument("--out", metavar="DIR", help="a new directory for the results (default: chaos-run-N)")
    _add_choices(run)
    run.add_argument("--junit", metavar="FILE", help="write the JUnit report here too")
    _add_matrix(actions)
    check = verb(actions, "check", "check recorded runs again", Later("lab.chaos.run", "check"), JSON)
    check.add_argument("folders", nargs="+", metavar="DIR", help="the folder of a run")
    _add_min_ops(check, "as in the run")
    failover = verb(
        actions,
        "failover",
        "measure how soon writes go on after a leader's kill",
        Later("lab.chaos.run", "failover"),
        JSON,
    )
    failover.add_argument(
        "--runs", type=positive, default=20, metavar="N", help="kills of each system (default: 20)"
    )
    failover.add_argument(
        "--pause", action="store_true", help="let the leader stand still (SIGSTOP) in place of killing it"
    )
    failover.add_argument(
        "--systems", default="raftkv,etcd", metavar="LIST", help="in turns (default: raftkv,etcd)"
    )


def _add_system(run: argparse.ArgumentParser) -> None:
    run.add_argument(
        "--system",
        default="raftkv",
        choices=("raftkv", "etcd", "external"),
        help="what is tested; external: who runs at --endpoints (default: raftkv)",
    )
    run.add_argument("--nodes", type=int, choices=(3, 5), default=3, help="nodes to begin with (default: 3)")
    run.add_argument(
        "--endpoints", action="append", default=[], metavar="URL,..", help="client URLs of an external system"
    )


def _add_choices(run: argparse.ArgumentParser) -> None:
    run.add_argument("--tls", action="store_true", help="nodes and clients speak TLS")
    run.add_argument("--auth", action="store_true", help="all clients need a token")
    run.add_argument("--seed", type=int, default=0, metavar="N", help="what is drawn (default: 0)")
    run.add_argument(
        "--through",
        choices=("http", "client"),
        default="http",
        help="how clients ask: each its own node, or with raftkv.client (default: http)",
    )
    run.add_argument(
        "--clients", type=positive, metavar="N", help="clients (default: 16 a node, where they queue two)"
    )
    run.add_argument("--core", default="", metavar="F:C", help="run class C of the file F as the core")
    _add_min_ops(run, "10")


def _add_min_ops(parser: argparse.ArgumentParser, default: str) -> None:
    text = f"acknowledged operations needed during and after a fault for it to count (default: {default})"
    parser.add_argument("--min-ops", type=positive, metavar="N", help=text)


def _add_matrix(actions: Any) -> None:
    matrix = verb(
        actions,
        "matrix",
        "run all workloads under each group of faults",
        Later("lab.chaos.run", "matrix"),
        JSON,
    )
    _add_system(matrix)
    matrix.add_argument(
        "--workloads", default="all", metavar="LIST", help="these workloads only (default: all)"
    )
    matrix.add_argument(
        "--faults", default="each", metavar="LIST", help="these groups only (default: each, none, and all)"
    )
    matrix.add_argument("--time", default="20s", metavar="T", help="of one run (default: 20s)")
    matrix.add_argument("--total", metavar="T", help="of all together, in place of --time: 1h")
    matrix.add_argument("--out", required=True, metavar="DIR", help="a new folder, for one of each run")
    _add_choices(matrix)
