"""The verbs and their arguments. Nothing here imports what a verb needs to run."""

import argparse
from typing import Any

from raftkv import __version__
from raftkv.cli.kv.parser import VERBS as KEY_VERBS
from raftkv.cli.kv.parser import add_key_verbs
from raftkv.cli.words import CLIENT, JSON, JsonParser, Later, Parser, add_common, parent, positive, verb

_DESCRIPTION = "A Raft key-value store that speaks etcd v3's API."
_EPILOG = """\
exit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 a txn's guard did not hold, 5 no leader or time-out,
6 unreachable, 7 unknown outcome (the write may have happened), or a weak chaos run
"""


def build_parser(first: str = "", *, as_json: bool = False) -> Parser:
    """Return the parser of the whole command; each verb sets ``run``.

    ``first``: the first word to be read, if it is known. For a call to a cluster no others are
    made: that would take longer than the call; nor for ``learn``, at which somebody waits for a verdict.
    ``as_json``: how usage errors are told.
    """
    parser = (JsonParser if as_json else Parser)(
        prog="raftkv",
        usage="raftkv [options] VERB ...",
        description=_DESCRIPTION,
        epilog=_EPILOG,
    )
    parser.add_argument("--version", action="version", version=f"raftkv {__version__}")
    add_common(parser, absent=False)
    verbs = parser.add_subparsers(title="verbs", metavar="VERB", required=True, prog="raftkv")
    if first in KEY_VERBS:
        add_key_verbs(verbs, only=first)
        return parser

    from raftkv.cli.course.learn_parser import add_learn

    if first == "learn":
        add_learn(verbs)
        return parser

    from raftkv.cli.admin.upkeep_parser import add_only, add_upkeep_verbs

    if add_only(verbs, first):
        return parser

    from raftkv.cli.cluster.parser import add_cluster_verbs, add_member_verbs, add_snapshot_take
    from raftkv.cli.course.grade_parser import add_grade
    from raftkv.cli.lab.chaos_parser import add_chaos
    from raftkv.cli.lab.sim_parser import add_sim

    add_cluster_verbs(verbs)
    add_member_verbs(verbs)
    add_key_verbs(verbs)
    add_upkeep_verbs(verbs)
    add_snapshot_take(verbs)
    _add_wal(verbs)
    _add_serve(verbs)
    _add_certs(verbs)
    add_sim(verbs)
    add_chaos(verbs)
    add_learn(verbs)
    add_grade(verbs)
    _add_help(verbs)
    return parser


def _add_wal(verbs: Any) -> None:
    wal = verbs.add_parser(
        "wal", help="look at a member's log", description="Look at a member's log; nothing is changed."
    )
    inner = wal.add_subparsers(title="verbs", metavar="VERB", required=True)
    folder = parent("folder", metavar="DIR", help="the member's data folder, or its member/wal")
    dump = verb(
        inner, "dump", "print what is in it, record by record", Later("admin.wal.run", "dump"), folder, JSON
    )
    dump.add_argument("--limit", type=int, metavar="N", help="only the last N records")
    verb(
        inner,
        "verify",
        "check it and the snapshots that it names; exit code 1 if anything acknowledged is damaged",
        Later("admin.wal.run", "verify"),
        folder,
        JSON,
    )


def _add_serve(verbs: Any) -> None:
    from raftkv.cli.admin.flags import add_flags

    serve = verb(verbs, "serve", "run one member in the foreground", Later("admin.serve.run"))
    add_flags(serve)


def _add_certs(verbs: Any) -> None:
    text = "make certificates for a lab or a class: of an authority, members and clients"
    certs = verb(verbs, "certs", text, Later("admin.certs.run"), JSON)
    certs.add_argument(
        "folder", nargs="?", default="certs", metavar="DIR", help="where they go (default: certs)"
    )
    certs.add_argument(
        "--host",
        action="append",
        metavar="HOST,..",
        help="names and addresses of members' machines, besides this one",
    )
    certs.add_argument(
        "--client",
        action="append",
        metavar="NAME",
        help="a client's name, any number of times (default: root)",
    )
    certs.add_argument(
        "--days", type=positive, default=365, metavar="N", help="how long they are good (default: 365)"
    )
    certs.add_argument(
        "--renew", action="store_true", help="make those anew that are there; the authorities and keys stay"
    )


def _add_help(verbs: Any) -> None:
    text = "read verbs one by one, with completion and history"
    verb(verbs, "shell", text, _shell, CLIENT)
    completion = verb(verbs, "completion", "print what lets a shell complete this command", _completion)
    completion.add_argument("shell", choices=("bash", "zsh", "fish"))
    manual = verb(verbs, "manual", "print the manual: all verbs and their arguments", _manual)
    manual.add_argument(
        "--format", choices=("text", "markdown", "man"), default="text", help="its form (default: text)"
    )
    verb(verbs, "version", "print the version", Later("version.run"), JSON)
    verb(
        verbs, "sbom", "print what raftkv runs on, with versions and licences (CycloneDX)", Later("sbom.run")
    )


def _shell(arguments: argparse.Namespace) -> int:
    from raftkv.cli import shell

    return shell.run(arguments, build_parser())


def _completion(arguments: argparse.Namespace) -> int:
    from raftkv.cli import completion

    print(completion.script(arguments.shell, build_parser()))
    return 0


def _manual(arguments: argparse.Namespace) -> int:
    from raftkv.cli import manual

    return manual.run(build_parser(), arguments)
