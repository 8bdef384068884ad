"""Arguments of the subcommands that manage the local cluster and inject faults into it."""

import argparse
import re
from functools import partial
from typing import Any

from raftkv.cli.args import (
    DATA,
    JSON,
    MEMBER_NAME,
    PASSWORD,
    SERVE_PREFIX,
    USER,
    GetHandler,
    Parser,
    local_member,
    may_be_empty,
    nested,
    parent,
    positive,
    subcommand,
)
lazy from raftkv.cli.admin.etcd_flags import ALL_FLAGS
lazy from raftkv.cli.cluster import demo, doctor, faults, kube, lifecycle, log, logs, members, processes, top

_CLUSTER = (DATA, JSON)
_CLUSTER_WITH_LOGIN = (USER, PASSWORD, DATA, JSON)
_ONE_MEMBER = (MEMBER_NAME, DATA, JSON)
_PORTS_HELP = (
    "client port and peer port of each member of a new cluster, or auto for free ones; "
    "also moves a stopped cluster whose ports are taken "
    "(default: $RAFTKV_PORTS, else 2379,2380,22379,22380,32379,32380)"
)
_NEGATIVE_OFFSET = re.compile(r"-\.?\d")


def add_subcommands(subparsers: Any) -> None:
    """Add all subcommands for the local cluster."""
    _add_up(subparsers)
    subcommand(subparsers, "down", "stop the local cluster and keep its data", _lifecycle("down"), *_CLUSTER)
    _add_views(subparsers)
    _add_membership(subparsers)
    text = "diagnose problems with the local cluster and suggest fixes"
    subcommand(subparsers, "doctor", text, lambda: doctor.run, *_CLUSTER_WITH_LOGIN)
    text = "show Raft handling a crash and a partition on a temporary cluster, within a minute"
    parser = subcommand(subparsers, "demo", text, lambda: demo.run, JSON)
    parser.add_argument("--wait", action="store_true", help="wait for Enter before each step")
    text = "delete the data of the stopped local cluster"
    clean = subcommand(subparsers, "clean", text, _lifecycle("clean"), *_CLUSTER)
    clean.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    _add_process_faults(subparsers)
    _add_network_faults(subparsers)
    _add_machine_faults(subparsers)
    subcommand(subparsers, "heal", "clear all network, clock and disk faults", _faults("heal"), *_CLUSTER)
    _add_kube(subparsers)


def _lifecycle(action: str) -> GetHandler:
    return lambda: partial(lifecycle.run, action)


def _members(action: str) -> GetHandler:
    return lambda: partial(members.run, action)


def _processes(action: str) -> GetHandler:
    return lambda: partial(processes.run, action)


def _faults(action: str) -> GetHandler:
    return lambda: partial(faults.run, action)


def _add_up(subparsers: Any) -> None:
    text = "start the local cluster, creating it if necessary, and wait until it is healthy"
    up = subcommand(subparsers, "up", text, _lifecycle("up"), *_CLUSTER, add_hidden=_add_other_serve_flags)
    add = up.add_argument
    text = "number of members of a new cluster (default: 3)"
    add("-n", "--nodes", dest="size", type=int, metavar="N", help=text)
    add("--ports", metavar="C1,P1,...", help=_PORTS_HELP)
    add("--tmp", action="store_true", help="keep the data in a temporary directory, which `down` deletes")
    add("--tls", action="store_true", help="create the cluster with TLS, using certificates in its directory")
    text = "enable the members' fault-injection API, which accepts only local requests with a token"
    add("--chaos", action=argparse.BooleanOptionalAction, help=text)
    add("--restore", metavar="FILE", help="create the cluster from this backup of raftkv or etcd")
    text = "run this consensus core; '' switches back to the built-in one"
    add("--core", type=may_be_empty, metavar="FILE:CLASS", help=text)
    text = "run --core only on these members, and the built-in core on the others (default: all)"
    add("--core-on", metavar="NAME,...", help=text)
    text = "Any flag of serve applies to all members, and is remembered; '' resets it. Common ones follow."
    group = up.add_argument_group("flags of serve", text)
    for name, metavar, text in (
        ("quota-backend-bytes", "N", "storage quota in bytes (default: 2 GiB)"),
        ("auto-compaction-retention", "DURATION", "history to retain, such as 30m (default: all)"),
        (
            "snapshot-count",
            "N",
            "take a snapshot and shorten the log about every N entries (default: 100000)",
        ),
        ("election-timeout", "MS", "up to 5000 ms; a long one leaves time to write to a cut-off leader"),
        ("host-whitelist", "HOST,...", "further host names under which a proxy may serve the live page"),
        (
            "cors",
            "ORIGIN,...",
            "further origins whose pages may call the members, such as https://hub.example",
        ),
    ):
        _add_serve_flag(group, name, type=may_be_empty, metavar=metavar, help=text)


def _add_serve_flag(parser: Any, *names: str, **options: Any) -> None:
    flags = (f"--{name}" for name in names)
    parser.add_argument(*flags, dest=SERVE_PREFIX + names[0], default=argparse.SUPPRESS, **options)


def _add_other_serve_flags(parser: Parser) -> None:
    """Add the flags of ``serve`` that the parser lacks, and keep them out of its help."""
    own = {option for argument in parser.arguments() for option in argument.option_strings}
    # After a switch of ``restart``, the next word is a member's name. Only ``up`` has flags to reset.
    is_restart = any(not argument.option_strings for argument in parser.arguments())
    value: dict[str, Any] = {} if is_restart else {"type": may_be_empty}
    switch = {"action": "store_const"} if is_restart else {"nargs": "?", **value}
    spellings: dict[str, list[str]] = {}
    for spelling, flag in ALL_FLAGS.items():
        if f"--{spelling}" not in own:
            spellings.setdefault(flag.name, []).append(spelling)
    for name, names in spellings.items():
        options = {**switch, "const": "true"} if ALL_FLAGS[name].is_switch else value
        aliases = [one for one in names if one != name]
        _add_serve_flag(parser, name, *aliases, metavar="VALUE", help=argparse.SUPPRESS, **options)


def _add_kube(subparsers: Any) -> None:
    details = "It needs the program kube-apiserver, in $KUBEBUILDER_ASSETS or on PATH."
    group = nested(subparsers, "kube", "run a real Kubernetes API server on the local cluster", details)
    text = "start the local cluster with --chaos and a kube-apiserver on it, and print the kubeconfig's path"
    up = subcommand(group, "up", text, lambda: kube.up, *_CLUSTER)
    add = up.add_argument
    add("--ports", metavar="C1,P1,...", help=_PORTS_HELP)
    text = "the API server's port on 127.0.0.1 (default: the one it last had, else 6443)"
    add("--secure-port", type=int, metavar="PORT", help=text)
    add("flags", nargs="*", default=[], metavar="FLAG", help="more flags for kube-apiserver, after --")
    text = "stop the API server and the local cluster, and keep the data; the same as `down`"
    subcommand(group, "down", text, _lifecycle("down"), *_CLUSTER)


def _add_views(subparsers: Any) -> None:
    text = "show each member's role, lag and connectivity; exit with 0 only if all are healthy"
    status = subcommand(subparsers, "status", text, _lifecycle("status"), *_CLUSTER_WITH_LOGIN)
    status.add_argument("--watch", action="store_true", help="refresh every second until Ctrl-C")
    subcommand(subparsers, "ps", "list the members' processes", _lifecycle("ps"), *_CLUSTER)
    text = "show a full-screen view of the local cluster, refreshed every second"
    subcommand(subparsers, "top", text, lambda: top.run, USER, PASSWORD, DATA)
    text = "show the members' Raft logs side by side; for their log messages, see `logs`"
    add = subcommand(subparsers, "log", text, lambda: log.run, *_CLUSTER_WITH_LOGIN).add_argument
    text = "members to show, such as n1 or leader (default: all)"
    add("names", nargs="*", default=[], type=local_member, metavar="NAME", help=text)
    text = "show the last N entries (default: 20)"
    add("-n", dest="count", type=positive, default=20, metavar="N", help=text)
    text = "print the members' log messages; for their Raft logs, see `log`"
    add = subcommand(subparsers, "logs", text, lambda: logs.run, DATA).add_argument
    text = "one member, such as n1 or leader (default: all, merged by time)"
    add("name", nargs="?", type=local_member, metavar="NAME", help=text)
    add("-n", dest="lines", type=int, default=50, metavar="N", help="print the last N lines (default: 50)")
    add("-f", dest="follow", action="store_true", help="keep printing new lines until Ctrl-C")
    add("--grep", metavar="REGEX", help="print only the lines that match")
    add("--json", action="store_true", help="print one JSON object per line")


def _add_membership(subparsers: Any) -> None:
    text = "print or change the leader"
    leader = subcommand(subparsers, "leader", text, _members("leader"), *_CLUSTER_WITH_LOGIN)
    leader.add_argument("--transfer", metavar="NAME", help="transfer leadership to this member")
    text = "add a voting member to the local cluster and start it"
    add = subcommand(subparsers, "add", text, _members("add"), *_CLUSTER_WITH_LOGIN)
    add.add_argument("--ports", metavar="C,P", help="its client port and peer port (default: the next ones)")
    text = "remove a member from the local cluster and delete its data"
    subcommand(subparsers, "remove", text, _members("remove"), MEMBER_NAME, *_CLUSTER_WITH_LOGIN)


def _add_process_faults(subparsers: Any) -> None:
    names = "members of the local cluster: n1, n2, ..."
    for name, text, names_help in (
        ("kill", "crash members with SIGKILL", f"{names}, or leader"),
        ("stop", "shut members down with SIGTERM", f"{names}, or leader"),
        ("restart", "start members in turn, stopping each first if it is running", names),
        ("pause", "pause members with SIGSTOP", f"{names}, or leader"),
        ("resume", "resume paused members", names),
    ):
        hidden = _add_other_serve_flags if name == "restart" else None
        parser = subcommand(subparsers, name, text, _processes(name), *_CLUSTER, add_hidden=hidden)
        parser.add_argument("names", nargs="+", type=local_member, metavar="NAME", help=names_help)
    text = "Any flag of serve applies to this start only. Common ones follow."
    add = partial(_add_serve_flag, subparsers.choices["restart"].add_argument_group("flags of serve", text))
    text = "after a loss of quorum, stop the others, and turn this member's data into a new cluster"
    add("force-new-cluster", action="store_const", const="true", help=text)
    text = "existing to join with an empty data directory, after `member add`"
    add("initial-cluster-state", choices=("new", "existing"), help=text)
    text = "the members to join, as `member add` prints them (default: all of the local cluster)"
    add("initial-cluster", metavar="NAME=URL,...", help=text)
    add("quota-backend-bytes", metavar="N", help="storage quota in bytes (default: 2 GiB)")


def _add_network_faults(subparsers: Any) -> None:
    text = "affect only the messages that the first member or group sends"
    shared = (parent("--oneway", action="store_true", help=text), *_CLUSTER)
    link = parent(
        "link", metavar="LINK", help="two members, such as n1-n2 or leader-n2, or one for all of its links"
    )
    text = "cut the network between groups of members; needs `up --chaos`"
    partition = subcommand(subparsers, "partition", text, _faults("partition"), *shared)
    text = "groups such as '1|2,3'; a single group, such as n1 or leader, is isolated from all other members"
    partition.add_argument("groups", metavar="GROUPS", help=text)
    text = "delay the messages on a link; needs `up --chaos`"
    slow = subcommand(subparsers, "slow", text, _faults("slow"), link, *shared)
    slow.add_argument("time", metavar="DURATION", help="the delay, such as 200ms or 1s; 0 clears it")
    text = "drop a fraction of the messages on a link; needs `up --chaos`"
    drop = subcommand(subparsers, "drop", text, _faults("drop"), link, *shared)
    drop.add_argument("share", metavar="FRACTION", help="the loss rate, such as 10%% or 0.1; 0 clears it")


def _add_machine_faults(subparsers: Any) -> None:
    text = "shift a member's wall clock; needs `up --chaos`"
    clock = subcommand(subparsers, "clock", text, _faults("clock"), *_ONE_MEMBER)
    clock.add_argument("offset", metavar="OFFSET", help="the shift, such as +3s or -10m; 0 clears it")
    # argparse treats -3 as a value but -3s as an option, and has no public way to change that.
    clock._negative_number_matcher = _NEGATIVE_OFFSET  # noqa: SLF001
    text = "make a member's disk full, slow or failing; needs `up --chaos`"
    add = subcommand(subparsers, "disk", text, _faults("disk"), *_ONE_MEMBER).add_argument
    add(
        "state",
        choices=("full", "slow", "error", "ok"),
        help="error fails the next fsync; ok clears the fault",
    )
    add(
        "time",
        nargs="?",
        metavar="DURATION",
        help="with slow, the delay added to each fsync (default: 200ms)",
    )
