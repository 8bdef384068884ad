"""The arguments of the verbs for the local cluster and its members."""

import argparse
import re
from functools import partial
from typing import Any

from raftkv.cli.words import DATA, JSON, NAME, PASSWORD, USER, Later, verb

_BOTH = (DATA, JSON)
_SEEING = (USER, PASSWORD, *_BOTH)
_ONE = (NAME, DATA, JSON)
_OFFSET = re.compile(r"-\.?\d")

_cluster = partial(Later, "cluster.cluster.run")
_members = partial(Later, "cluster.members.run")
_faults = partial(Later, "cluster.faults.run")


def add_cluster_verbs(verbs: Any) -> None:
    """Add what concerns the whole cluster."""
    _add_up(verb(verbs, "up", "start a local cluster and wait for its health", _cluster("up"), *_BOTH))
    verb(verbs, "down", "stop the local cluster and keep its data", _cluster("down"), *_BOTH)
    verb(verbs, "ps", "list the members' processes", _cluster("ps"), *_BOTH)
    text = "show role, lag and sight of each member; exit code 0 only if all are healthy"
    status = verb(verbs, "status", text, _cluster("status"), *_SEEING)
    status.add_argument("--watch", action="store_true", help="again each second, until Ctrl-C")
    clean = verb(verbs, "clean", "remove the stopped local cluster's data", _cluster("clean"), *_BOTH)
    clean.add_argument("--yes", action="store_true", help="do not ask")
    text = "show the cluster at work, once a second, until Ctrl-C"
    verb(verbs, "top", text, Later("cluster.top.run"), USER, PASSWORD, DATA)
    verb(verbs, "doctor", "look for what is wrong and say what to do", Later("cluster.doctor.run"), *_SEEING)
    demo = verb(
        verbs, "demo", "play faults on a cluster of its own, in a minute", Later("cluster.demo.run"), JSON
    )
    demo.add_argument("--wait", action="store_true", help="wait for Enter before each step")


def _add_up(up: argparse.ArgumentParser) -> None:
    up.add_argument("-n", dest="size", type=int, metavar="N", help="members of a new cluster (default: 3)")
    up.add_argument(
        "--ports",
        metavar="C1,P1,...",
        help="client port and peer port of each member of a new cluster "
        "(default: $RAFTKV_PORTS, else 2379,2380,22379,22380,32379,32380)",
    )
    up.add_argument("--tmp", action="store_true", help="keep the data in a temporary folder, gone with down")
    up.add_argument(
        "--tls", action="store_true", help="a new cluster speaks TLS, with certificates in its folder"
    )
    up.add_argument(
        "--chaos",
        action=argparse.BooleanOptionalAction,
        help="let members take orders to have faults, from this machine and with a token",
    )
    up.add_argument("--core", metavar="FILE:CLASS", help="run this consensus core; empty: raftkv's own again")
    up.add_argument(
        "--core-on",
        metavar="NAME,..",
        help="only these members run it, the others raftkv's own (default: all)",
    )


def add_member_verbs(verbs: Any) -> None:
    """Add what concerns single members, and the links between them."""
    logs = verb(verbs, "logs", "print what members wrote", Later("cluster.logs.run"), DATA)
    logs.add_argument("name", nargs="?", metavar="NAME", help="one member (default: all, by time)")
    logs.add_argument("-n", dest="lines", type=int, default=50, metavar="N", help="lines (default: 50)")
    logs.add_argument("-f", dest="follow", action="store_true", help="go on until Ctrl-C")
    logs.add_argument("--grep", metavar="REGEX", help="only lines in which this is found")
    logs.add_argument("--json", action="store_true", help="print a JSON object a line")
    verb(verbs, "kill", "end a member with SIGKILL, as a crash would", _cluster("kill"), *_ONE)
    verb(verbs, "stop", "end a member with SIGTERM", _cluster("stop"), *_ONE)
    verb(verbs, "restart", "stop a member if it runs, and start it", _cluster("restart"), *_ONE)
    verb(verbs, "pause", "let a member stand still (SIGSTOP)", _cluster("pause"), *_ONE)
    verb(verbs, "resume", "let a paused member go on", _cluster("resume"), *_ONE)
    leader = verb(verbs, "leader", "say who leads", _members("leader"), *_BOTH)
    leader.add_argument("--transfer", metavar="NAME", help="let this member lead")
    add = verb(verbs, "add", "add a member, started and voting", _members("add"), *_BOTH)
    add.add_argument("--ports", metavar="C,P", help="its client port and peer port (default: the next ones)")
    text = "take a member out of the cluster for good"
    verb(verbs, "remove", text, _members("remove"), *_ONE)
    _add_faults(verbs)


def _add_faults(verbs: Any) -> None:
    """Add the verbs that need members started with ``up --chaos``."""
    partition = verb(verbs, "partition", "cut the links between groups", _faults("partition"), *_BOTH)
    partition.add_argument("groups", metavar="GROUPS", help="'1|2,3'; one group alone: against all others")
    oneway = "only what the first sends is lost, late or cut"
    partition.add_argument("--oneway", action="store_true", help=oneway)
    slow = verb(verbs, "slow", "let messages of a link arrive later", _faults("slow"), *_BOTH)
    slow.add_argument("link", metavar="LINK", help="1-2; one member alone: all its links")
    slow.add_argument("time", metavar="TIME", help="200ms, 1s; 0 ends it")
    slow.add_argument("--oneway", action="store_true", help=oneway)
    drop = verb(verbs, "drop", "lose some messages of a link", _faults("drop"), *_BOTH)
    drop.add_argument("link", metavar="LINK", help="1-2; one member alone: all its links")
    drop.add_argument("share", metavar="SHARE", help="10%%; 0 ends it")
    drop.add_argument("--oneway", action="store_true", help=oneway)
    verb(verbs, "heal", "end all faults of links, disks and clocks", _faults("heal"), *_BOTH)
    clock = verb(verbs, "clock", "set a member's wall clock wrong", _faults("clock"), *_ONE)
    clock.add_argument("offset", metavar="OFFSET", help="+3s, -10m; 0: right again")
    # To argparse -3 is a number and no option, and so is -3s then; it has no public way to say so.
    clock._negative_number_matcher = _OFFSET  # noqa: SLF001
    disk = verb(verbs, "disk", "let a member's disk be bad", _faults("disk"), *_ONE)
    disk.add_argument("state", choices=("full", "slow", "error", "ok"), help="error: the next fsync fails")
    disk.add_argument("time", nargs="?", metavar="TIME", help="with slow: of each fsync (default: 200ms)")


def add_snapshot_take(verbs: Any) -> None:
    """Add ``take`` to the verbs of ``snapshot``, which have to be there."""
    snapshot = verbs.choices["snapshot"]
    (actions,) = (
        action
        for action in snapshot._actions  # noqa: SLF001 - argparse hands them out only to who makes them
        if isinstance(action, argparse._SubParsersAction)  # noqa: SLF001
    )
    text = "let a member take a snapshot now"
    verb(actions, "take", text, _members("take_snapshot"), *_ONE)
