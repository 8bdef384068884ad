"""The arguments of ``raftkv sim``."""

from typing import Any

from raftkv.cli.words import JSON, Later, parent, positive, verb

_COMMON = (
    parent("--profile", default="default", metavar="P", help="how faults are drawn (default: default)"),
    parent("--nodes", type=int, choices=(3, 5), default=3, help="members to begin with (default: 3)"),
    parent("--core", default="", metavar="F:C", help="run class C of the file F as the core"),
    JSON,
)


def add_sim(verbs: Any) -> None:
    """Add the verb with its actions."""
    sim = verbs.add_parser(
        "sim",
        help="run the node in a simulated world of faults",
        description="Run the node in a simulated world of faults; a seed is a run that can be replayed.",
        allow_abbrev=False,
    )
    actions = sim.add_subparsers(title="actions", metavar="ACTION", required=True)
    _add_sim_run(actions)
    replay = verb(actions, "replay", "run one seed or script again", Later("lab.sim.run", "replay"), *_COMMON)
    replay.add_argument("target", nargs="?", metavar="SEED|SCRIPT", help="a seed, or a scenario's file")
    replay.add_argument(
        "--record", metavar="FILE", help="replay the record of a live member (raftkv serve --record-core)"
    )
    replay.add_argument("--html", metavar="FILE", help="draw the run: a page that needs nothing else")
    shrink = verb(
        actions, "shrink", "make a failing seed a short script", Later("lab.sim.run", "shrink"), *_COMMON
    )
    shrink.add_argument("target", metavar="SEED|SCRIPT", help="a seed that fails, or a scenario's file")
    shrink.add_argument("-o", dest="output", metavar="FILE", help="where to write the script")
    shrink.add_argument(
        "--runs", type=positive, default=600, metavar="N", help="runs to spend (default: 600)"
    )
    shrink.add_argument("--time", default="5m", metavar="T", help="time to spend (default: 5m)")
    for either in (replay, shrink):
        either.add_argument(
            "--mutant", metavar="ID", help="put a bug of the catalogue in first (sim mutants)"
        )
    _add_sim_mutants(actions)


def _add_sim_mutants(actions: Any) -> None:
    mutants = verb(
        actions, "mutants", "put known bugs in and look for them", Later("lab.sim.run", "mutants"), JSON
    )
    mutants.add_argument("--only", metavar="ID,..", help="these mutants (default: the catalogue of bugs)")
    mutants.add_argument("--blind", action="store_true", help="those written without looking at the checks")
    mutants.add_argument("--time", default="10m", metavar="T", help="for one mutant (default: 10m)")
    mutants.add_argument(
        "--jobs", type=positive, default=1, metavar="N", help="processes to use (default: 1)"
    )
    mutants.add_argument(
        "--searches", type=positive, default=5, metavar="N", help="base seeds, at most 5 (default: 5)"
    )
    mutants.add_argument(
        "--most", type=positive, metavar="N", help="seeds a search (default: twice the goal of its class)"
    )
    mutants.add_argument(
        "--shrink",
        default="60s",
        metavar="T",
        help="to shrink what was found first; 0s: don't (default: 60s)",
    )
    mutants.add_argument("--read", metavar="FILE", help="hunt nothing, read JSON lines of hunts")
    mutants.add_argument("--table", metavar="FILE", help="with --read: write docs/mutants.md")
    mutants.add_argument(
        "--again", metavar="FILE", help="try the seeds of this table again, and renew those that show nothing"
    )


def _add_sim_run(actions: Any) -> None:
    campaign = verb(actions, "run", "run many seeds", Later("lab.sim.run", "run"), *_COMMON)
    campaign.add_argument(
        "--seeds",
        metavar="A..B",
        help="seeds from A to before B (default: 0..100, or all that --time allows)",
    )
    campaign.add_argument("--time", metavar="T", help="begin no seed after this time: 60s, 5m, 1h")
    campaign.add_argument(
        "--jobs", type=positive, default=1, metavar="N", help="processes to use (default: 1)"
    )
    campaign.add_argument("--dask", metavar="ADDRESS", help="use the Dask cluster of this scheduler instead")
    campaign.add_argument("--keep-going", action="store_true", help="go on after a failure")
