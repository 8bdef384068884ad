"""Arguments of the test lab's subcommands: ``sim``, ``chaos`` and ``history check``."""

from argparse import ArgumentParser
from typing import Any

from raftkv.cli.args import JSON, Later, Parser, nested, parent, positive, subcommand
from raftkv.platform import usable_cores


class _OrClass(tuple[str, ...]):
    """Choices that also accept ``FILE.py:CLASS``."""

    __slots__ = ()

    def __contains__(self, value: object) -> bool:
        return super().__contains__(value) or ":" in str(value) or str(value).endswith(".py")


def _jobs(text: str) -> int:
    """Parse ``--jobs``: a positive number, or ``auto`` for the number of CPUs that this process may use."""
    if text != "auto":
        return positive(text)
    return usable_cores()


_SYSTEMS = ("raftkv", "etcd", "external")
_MODELS = (
    *("cas-register", "kv-append", "mvcc-kv", "mutex", "list-append", "rw-register", "bank", "set"),
    *("counter", "watch", "lease", "lock", "election"),
)
"""The checkers' model names, repeated here so that parsing does not import the checkers."""

_NODES = parent("--nodes", type=int, choices=(3, 5), default=3, help="initial number of nodes (default: 3)")
_CORE = parent(
    "--core", default="", metavar="FILE:CLASS", help="consensus core to run instead of the built-in one"
)
_PROFILE = parent(
    "--profile",
    default="default",
    metavar="NAME",
    help="a tier (core, state, light, heavy), or a mix of workloads and faults (default: default, all tiers)",
)
_JOBS = parent(
    "--jobs",
    type=_jobs,
    default=1,
    metavar="N|auto",
    help="number of processes; auto: one per CPU (default: 1)",
)
_SIM_NODES = parent(
    "--nodes",
    type=int,
    choices=(3, 5),
    help="initial number of nodes (default: chosen by the seed; 3 with a profile that is not a tier)",
)
_SCENARIO = (_PROFILE, _SIM_NODES, _CORE, JSON)


def add_subcommands(subparsers: Any) -> None:
    """Add ``sim`` and ``chaos``."""
    text = "test the store in a deterministic simulation with faults"
    sim = nested(subparsers, "sim", text, "A seed determines a whole run, so every run can be replayed.")
    _add_sim_run(sim)
    _add_sim_replay_and_shrink(sim)
    _add_sim_mutants(sim)
    text = "test real raftkv or etcd processes under faults, and check the history that their clients saw"
    chaos = nested(subparsers, "chaos", text)
    _add_chaos_run(chaos)
    _add_chaos_matrix(chaos)
    _add_chaos_check(chaos)
    _add_chaos_failover(chaos)


# ---------------------------------------------------------------- sim


def _add_sim_run(sim: Any) -> None:
    text = "run a campaign of many seeds"
    add = subcommand(sim, "run", text, Later("lab.sim.run", "run"), *_SCENARIO, _JOBS).add_argument
    text = "seeds from A up to but not including B (default: about 60 CPU seconds, or as --time allows)"
    add("--seeds", metavar="A..B", help=text)
    add("--time", metavar="DURATION", help="start no new seed after this long, such as 60s, 5m or 1h")
    add("--dask", metavar="ADDRESS", help="run on the Dask cluster with this scheduler instead of locally")
    add("--keep-going", action="store_true", help="continue after a seed fails")


def _add_sim_replay_and_shrink(sim: Any) -> None:
    mutant = parent("--mutant", metavar="ID", help="inject this known bug first; see `sim mutants`")
    text = "replay one seed or script"
    add = subcommand(sim, "replay", text, Later("lab.sim.run", "replay"), *_SCENARIO, mutant).add_argument
    add("target", nargs="?", metavar="SEED|SCRIPT", help="a seed, or a scenario file")
    add("--record", metavar="FILE", help="replay a real member's core calls, saved by `serve --record-core`")
    add("--html", metavar="FILE", help="write a timeline of the run as a self-contained HTML page")

    text = "reduce a failing run to a short script"
    add = subcommand(sim, "shrink", text, Later("lab.sim.run", "shrink"), *_SCENARIO, mutant).add_argument
    add("target", metavar="SEED|SCRIPT", help="a failing seed or scenario file")
    add("-o", dest="output", metavar="FILE", help="write the script to this file (default: stdout)")
    add("--runs", type=positive, default=600, metavar="N", help="maximum number of runs (default: 600)")
    add("--time", default="5m", metavar="DURATION", help="time limit (default: 5m)")


def _add_sim_mutants(sim: Any) -> None:
    text = "inject known bugs (mutants) one at a time, and check that the default campaign finds them"
    add = subcommand(sim, "mutants", text, Later("lab.sim.run", "mutants"), JSON, _JOBS).add_argument
    add("--only", metavar="ID,...", help="test only these mutants (default: the whole catalogue)")
    add(
        "--blind",
        action="store_true",
        help="test only B1 to B20, model-written without seeing the checks",
    )
    add("--time", default="60s", metavar="DURATION", help="CPU time per mutant (default: 60s)")
    add("--most", type=positive, metavar="N", help="maximum seeds per mutant (default: as --time allows)")
    text = "time to spend shrinking each mutant's failure; 0s skips that (default: 60s)"
    add("--shrink", default="60s", metavar="DURATION", help=text)
    add("--table", metavar="FILE", help="write the results to this Markdown page, keeping its other rows")
    text = "report the saved --json output of earlier searches instead of searching"
    add("--read", metavar="FILE", help=text)
    text = "like --table, but try the page's seeds first, and search only where they find nothing"
    add("--again", metavar="FILE", help=text)
    add("--list", action="store_true", help="list the ids and their bugs instead of searching")
    text = "has no effect: each mutant gets one search, from seed 0"
    add("--searches", type=positive, default=5, metavar="N", help=text)


# ---------------------------------------------------------------- chaos


def _add_chaos_run(chaos: Any) -> None:
    text = "run one workload under faults"
    parser = subcommand(chaos, "run", text, Later("lab.chaos.run", "run"), JSON, _CORE)
    add = parser.add_argument
    text = "initial number of nodes: 3 or 5, or 1 to 25 with --node (default: 3)"
    add("--nodes", type=positive, default=3, metavar="N", help=text)
    text = "test your own program: the command that starts one node, which speaks Maelstrom's protocol"
    add("--node", metavar="COMMAND", help=text)
    text = "with --node, how long nodes may take to start or to make progress without faults (default: 30s)"
    add("--timeout", metavar="DURATION", help=text)
    text = "the clients' workload (default: mixed, which means lin-kv with --node)"
    add("--workload", default="mixed", metavar="NAME", help=text)
    text = "all, none, or fault groups such as kill,pause (default: all)"
    add("--faults", default="all", metavar="LIST", help=text)
    add("--time", default="60s", metavar="DURATION", help="how long the workload runs (default: 60s)")
    add("--out", metavar="DIR", help="a new directory for the results (default: chaos-run-N)")
    add("--junit", metavar="FILE", help="also write the JUnit report to this file")
    add("--model", default="", metavar="FILE.py:CLASS", help="your own checker model, for your own --system")
    _add_run_options(parser, own_system=True)


def _add_chaos_matrix(chaos: Any) -> None:
    text = "run every workload under every fault group"
    parser = subcommand(chaos, "matrix", text, Later("lab.chaos.run", "matrix"), JSON, _NODES, _CORE)
    add = parser.add_argument
    add("--workloads", default="all", metavar="LIST", help="run only these workloads (default: all)")
    text = "use only these fault groups (default: each group alone, then none and all)"
    add("--faults", default="each", metavar="LIST", help=text)
    add("--time", default="20s", metavar="DURATION", help="duration of each run (default: 20s)")
    add("--total", metavar="DURATION", help="duration of all runs together, such as 1h; overrides --time")
    add("--out", required=True, metavar="DIR", help="a new directory, which gets a subdirectory per run")
    _add_run_options(parser)


def _add_run_options(parser: ArgumentParser, *, own_system: bool = False) -> None:
    add = parser.add_argument
    text = "system under test; external is a cluster already running at --endpoints"
    text += f"{', and FILE.py:CLASS is your own' if own_system else ''} (default: raftkv)"
    add("--system", default="raftkv", choices=_OrClass(_SYSTEMS) if own_system else _SYSTEMS, help=text)
    add(
        "--endpoints",
        action="append",
        default=[],
        metavar="URL,...",
        help="client URLs of an external system",
    )
    add("--tls", action="store_true", help="use TLS for nodes and clients")
    add("--auth", action="store_true", help="enable authentication, so that every client needs a token")
    add("--seed", type=int, default=0, metavar="N", help="seed for the random choices (default: 0)")
    add(
        "--through",
        choices=("http", "client"),
        default="http",
        help="http: each client uses one node and never retries; client: raftkv.client (default: http)",
    )
    text = "number of clients (default: 16 per node, or 2 per node if they all queue, as for a lock)"
    add("--clients", type=positive, metavar="N", help=text)
    _add_min_ops(parser, "10")


def _add_min_ops(parser: ArgumentParser, default: str) -> None:
    text = f"acknowledged operations needed during and after a fault for it to count (default: {default})"
    parser.add_argument("--min-ops", type=positive, metavar="N", help=text)


def _add_chaos_check(chaos: Any) -> None:
    parser = subcommand(chaos, "check", "check recorded runs again", Later("lab.chaos.run", "check"), JSON)
    parser.add_argument("directories", nargs="+", metavar="DIR", help="result directory of a run")
    _add_min_ops(parser, "the run's value")


def _add_chaos_failover(chaos: Any) -> None:
    text = "measure how soon writes resume after the leader is killed"
    add = subcommand(chaos, "failover", text, Later("lab.chaos.run", "failover"), JSON).add_argument
    add("--runs", type=positive, default=20, metavar="N", help="measurements per system (default: 20)")
    add("--pause", action="store_true", help="pause the leader with SIGSTOP instead of killing it")
    text = "systems to measure, alternately (default: raftkv,etcd)"
    add("--systems", default="raftkv,etcd", metavar="LIST", help=text)


# ---------------------------------------------------------------- history check


def history_check_parser(history: Parser) -> Parser:
    """Return the parser of ``history check``, which reads files and needs no cluster."""
    description = "Check recorded histories against a consistency model."
    parser = type(history)(prog=f"{history.prog} check", description=description, parents=[JSON])
    parser.set_defaults(run=Later("lab.history_check.run"))
    add = parser.add_argument
    text = "the model to check against, or your own as FILE.py:CLASS (default: the one in the file's header)"
    add("--model", choices=_OrClass(_MODELS), help=text)
    text = (
        "the isolation level that list-append and rw-register check: read-uncommitted, read-committed, "
        "snapshot-isolation, repeatable-read, serializable, or a form such as strong-session-serializable "
        "(default: the header's, or strict-serializable)"
    )
    add("--consistency", metavar="LEVEL", help=text)
    add("--html", metavar="FILE", help="draw the histories, and why they are invalid, on this HTML page")
    add("--junit", metavar="FILE", help="also write a JUnit report, with a test case for each history")
    text = "search steps per file, after which the verdict is unknown (default: 2000000 + 50 per operation)"
    add("--max-steps", type=positive, metavar="N", help=text)
    text = "initial value for registers, kv-append and counter (default: the header's, or no value)"
    add("--initial", metavar="VALUE", help=text)
    text = "check: a read of null means that there is no value (default); ignore: skip it, as Knossos does"
    add("--null-reads", choices=("check", "ignore"), default="check", help=text)
    text = (
        "check: a failed cas in a log or history/1 file means the values differed (default); ignore: skip it"
    )
    add("--failed-cas", choices=("check", "ignore"), default="check", help=text)
    text = "source of the real-time order when the timestamps contradict the order of the lines"
    add("--order", choices=("lines", "time"), help=text)
    text = "EDN, JSON or a Jepsen log, optionally gzipped; a run's directory; or - for stdin"
    add("files", nargs="+", metavar="FILE", help=text)
    return parser
