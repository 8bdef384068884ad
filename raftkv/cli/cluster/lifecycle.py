"""Subcommands that start, stop and inspect the local cluster as a whole."""

import argparse
import json
import os
import sys
import time
from functools import partial
from pathlib import Path

from raftkv.cli.args import serve_flags
from raftkv.cli.cluster.view import ClusterStatus, process_json
from raftkv.cli.connection import (
    cluster_directory,
    credentials,
    etcdctl_variables,
    is_inherited,
    refuse_empty_variables,
    refuse_other_endpoints,
)
from raftkv.cli.exits import Exit
from raftkv.cli.output import format_duration, print_json, print_stderr, print_table
from raftkv.errors import ConfigError
from raftkv.lab.cluster import Layout, LocalCluster
from raftkv.lab.cluster.clients import Clients
from raftkv.lab.cluster.errors import NoCluster, command_hint
from raftkv.lab.cluster.layout import DEFAULT_FOLDER, DEFAULT_PORTS, MARKER, parse_ports
from raftkv.platform import console
lazy from raftkv.cli.cluster.settings import describe_settings, remembered_flags, warn_of_variables
lazy from raftkv.cli.progress import StatusLine
lazy from raftkv.lab.cluster import advice
lazy from raftkv.lab.cluster.creation import are_free
lazy from raftkv.lab.cluster.removal import left_over
lazy from raftkv.lab.cores.loader import core_named

WATCH_SECONDS = 1.0

AUTO = "auto"
"""The value of ``--ports`` that asks for any free ports."""


def run(name: str, arguments: argparse.Namespace) -> int:
    """Run the subcommand ``name`` and return its exit code."""
    if name == "up":
        return _up(cluster_directory(arguments), arguments)
    actions = {"down": _down, "ps": _ps, "status": _status, "clean": _clean}
    return actions[name](open_cluster(arguments, changes=name in ("down", "clean")), arguments)


def requested_ports(arguments: argparse.Namespace) -> tuple[int, ...]:
    """Return the members' ports from ``--ports`` or ``RAFTKV_PORTS``, or () if none are listed.

    The variable is only a default, so it is ignored for an existing cluster that cannot take its ports.
    """
    text = _ports_option(arguments)
    ports = () if text in ("", AUTO) else parse_ports(text)
    if ports and not arguments.ports and _keeps_other_ports(cluster_directory(arguments), ports):
        print_stderr("RAFTKV_PORTS is ignored, because this cluster already has other members or ports")
        return ()
    return ports


def _keeps_other_ports(root: Path, ports: tuple[int, ...]) -> bool:
    """Return whether ``root`` has a cluster that neither uses ``ports`` nor would move to them."""
    try:
        cluster = LocalCluster.open(root)
    except NoCluster:
        return False
    own_ports = cluster.layout.ports
    would_move = len(ports) == len(own_ports) and not are_free(cluster.stopped_members())
    return ports != own_ports and not would_move


def wants_any_ports(arguments: argparse.Namespace) -> bool:
    """Return whether ``--ports`` or ``RAFTKV_PORTS`` asks for free ports."""
    return _ports_option(arguments) == AUTO


def _ports_option(arguments: argparse.Namespace) -> str:
    if is_inherited(arguments):
        return ""  # not even the variable moves a cluster that the user has not named
    return str(arguments.ports or os.environ.get("RAFTKV_PORTS", ""))


def check_start(arguments: argparse.Namespace) -> None:
    """Raise ConfigError if ``up`` or ``kube up`` would change a cluster that the user may not mean."""
    refuse_empty_variables(arguments)
    refuse_other_endpoints(arguments, changes=True)
    if not is_inherited(arguments):
        return
    root = cluster_directory(arguments)
    if _describes_cluster(arguments) or not (root / MARKER).exists():
        raise ConfigError(
            f"nothing was started, because it is not clear which cluster you mean\n"
            f"for the one of a parent directory, add: --data {console.quote(str(root))}\n"
            f"for one in this directory, add: --data {DEFAULT_FOLDER}"
        )
    print_stderr(f"using the cluster in {root}; for one in this directory, add: --data {DEFAULT_FOLDER}")


def _describes_cluster(arguments: argparse.Namespace) -> bool:
    """Return whether ``up`` or ``kube up`` was given any option besides ``--data`` and ``--json``."""
    values = ("size", "ports", "chaos", "restore", "core", "core_on", "secure_port")
    return (
        any(getattr(arguments, name, None) is not None for name in values)
        or any(getattr(arguments, name, False) for name in ("tmp", "tls", "flags"))
        or bool(serve_flags(arguments))
    )


def open_cluster(arguments: argparse.Namespace, *, changes: bool = False) -> LocalCluster:
    """Open the local cluster, with progress messages on stderr. Raises NoCluster and ConfigError.

    ``changes`` marks a subcommand that does more than look at the cluster.
    """
    refuse_empty_variables(arguments)
    refuse_other_endpoints(arguments, changes=changes)
    return LocalCluster.open(cluster_directory(arguments), print_stderr, StatusLine(), clients_of(arguments))


def clients_of(arguments: argparse.Namespace) -> Clients:
    """Return a factory of clients that authenticate as ``--user``, if that is given."""
    return Clients(partial(credentials, arguments))


def report(arguments: argparse.Namespace, text: str, **fields: object) -> int:
    """Print a subcommand's result: ``text``, or with ``--json`` an object of ``fields``.

    Return ``Exit.OK``.
    """
    if arguments.json:
        print_json(fields)
    else:
        print(text)
    return Exit.OK


def _up(root: Path, arguments: argparse.Namespace) -> int:
    check_start(arguments)
    warn_of_variables()
    ports = requested_ports(arguments)
    if ports and arguments.size is None:
        arguments.size = len(ports) // 2  # so that advice to take other ports keeps the size
    core = None if arguments.core is None else _core(arguments.core)
    if arguments.core_on and not core:
        raise ConfigError(
            "--core-on selects the members that run a custom core, so it needs --core FILE:CLASS"
        )
    cluster = LocalCluster.open_or_create(
        root,
        arguments.size,
        ports,
        say=print_stderr,
        note=StatusLine(),
        chaos=arguments.chaos,
        core=core,
        core_on=arguments.core_on.split(",") if arguments.core_on else (),
        temporary=arguments.tmp,
        tls=arguments.tls,
        any_ports=wants_any_ports(arguments),
        settings=remembered_flags(arguments),
        backup=None if arguments.restore is None else Path(arguments.restore),
    )
    was_running = not cluster.silent_members()
    started = cluster.up(keep_majority=True)
    status = ClusterStatus(cluster, with_connectivity=False)
    if arguments.json:
        print_json({"started": started, "page": _live_page_url(cluster), **status.as_json()})
        return Exit.OK
    if was_running:
        print_stderr("the cluster is already running; nothing was changed")
    status.print()
    for line in describe_settings(cluster.layout):
        print(line)
    if cluster.layout.temporary:
        print(f"the data is temporary and is deleted by: {command_hint('down')}")
    if not was_running and len(started) < len(cluster.layout.members):
        return Exit.OK  # the user is in the middle of an experiment, and has seen the examples
    print()
    title = "try (Zm9v and YmFy are foo and bar in base64):" if console.IS_POSIX else "try:"
    print(title, *_examples(cluster), f"open {_live_page_url(cluster)} in a browser", sep="\n  ")
    has_usual_ports = any(member.client_port in DEFAULT_PORTS for member in cluster.layout.members)
    if not ports and not has_usual_ports:  # a user who has listed the ports knows them
        _print_addresses(cluster.layout)
    return Exit.OK


def _print_addresses(layout: Layout) -> None:
    """Print the lines that point other clients at a cluster that does not have the usual ports."""
    urls, tls = [member.client_url for member in layout.members], layout.members[0].tls
    print(f"\nport {DEFAULT_PORTS[0]} is not this cluster's, and may be someone else's.")
    print("for etcdctl, and for raftkv in another directory:")
    for name, value in etcdctl_variables(layout).items():
        print(f"  {console.set_variable(name, value)}")
    print(f"  {advice.selecting(Path(layout.temporary or layout.root))}")
    print("for Python:")
    print(f"  from raftkv.client import BlockingClient{', Tls' if tls else ''}")
    trust = f", tls=Tls(cacert={tls.cacert!r})" if tls else ""
    print(f"  client = BlockingClient({urls!r}{trust})")


def _examples(cluster: LocalCluster) -> list[str]:
    """Return some requests to paste into a shell. The shells of Windows would mangle curl's JSON."""
    url, tls = cluster.layout.members[0].client_url, cluster.layout.members[0].tls
    trust = "" if tls is None else f" --cacert {console.quote(str(tls.cacert))}"
    if not console.IS_POSIX:
        requests = ("put foo bar", "get foo", "watch foo --rev 1 --limit 1")
        hints = [command_hint(f"{words} --endpoints {url}{trust}") for words in requests]
        return [*hints, command_hint("log")]
    put, get = '{"key":"Zm9v","value":"YmFy"}', '{"key":"Zm9v"}'
    watch = '{"create_request":{"key":"Zm9v","start_revision":1}}'
    return [
        f"curl -s{trust} {url}/v3/kv/put -d '{put}'",
        f"curl -s{trust} {url}/v3/kv/range -d '{get}'",
        f"curl -sN -m 2{trust} {url}/v3/watch -d '{watch}'",
        f"curl -s{trust} '{url}/raftkv/v1/log?limit=1'",
    ]


def _live_page_url(cluster: LocalCluster) -> str:
    """Return the live page's URL. The fault-injection token is in the fragment, which browsers never send."""
    address = f"{cluster.layout.members[0].client_url}/"
    if not cluster.layout.chaos:
        return address
    return f"{address}#token={cluster.layout.token_file.read_text(encoding='ascii').strip()}"


def _core(text: str) -> str:
    """Return a ``--core`` value with an absolute file path.

    Raises ConfigError if the core cannot be loaded.
    """
    place, colon, name = text.rpartition(":")
    core = f"{Path(place).absolute()}{colon}{name}" if place.endswith(".py") else text
    core_named(core)
    return core


def _down(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    if cluster.layout.temporary:
        refuse_to_delete_inherited(arguments, "down")
    stopped, root = cluster.down(), cluster.layout.root
    done = f"stopped {', '.join(stopped)}" if stopped else "no member was running"
    removed = bool(cluster.layout.temporary)
    if removed and root.is_dir():
        _name_left_files(left_over(cluster.layout))
    kept = "the temporary data is removed" if removed else f"the data stays in {root}"
    return report(arguments, f"{done}; {kept}", stopped=stopped, data=None if removed else str(root))


def refuse_to_delete_inherited(arguments: argparse.Namespace, subcommand: str) -> None:
    """Raise ConfigError if ``subcommand`` would delete data of a cluster that was only found in a parent."""
    if is_inherited(arguments):
        raise ConfigError(
            f"this would delete data of a parent directory's cluster; to do that: {command_hint(subcommand)}"
        )


def _ps(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    members = cluster.processes()
    if arguments.json:
        print_json([process_json(member) for member in members])
        return Exit.OK
    rows = [
        (
            member.name,
            ("paused" if member.paused else "running") if member.pid else "not running",
            member.pid,
            format_duration(member.uptime),
            member.client_url,
            member.peer_url,
            member.data,
        )
        for member in members
    ]
    print_table(("NAME", "STATE", "PID", "UP", "CLIENT URL", "PEER URL", "DATA"), rows)
    return Exit.OK


def _status(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    while arguments.watch:
        again = LocalCluster.open(
            cluster.layout.root, clients=cluster.clients
        )  # the membership may have changed
        _print_update(again, as_json=arguments.json)
        time.sleep(WATCH_SECONDS)  # poll: there is no notification for a change of cluster status
    status = ClusterStatus(cluster, with_connectivity=True)
    if arguments.json:
        print_json(status.as_json())
    else:
        status.print()
    view = status.view
    if view.healthy:
        return Exit.OK
    problem = (
        f"{view.leader} is the leader, but some members are unhealthy"
        if view.leader
        else "the cluster has no leader"
    )
    print_stderr(advice.for_stopped_cluster(cluster.layout) or f"{problem}; see: {command_hint('doctor')}")
    return Exit.UNREACHABLE if view.leader else Exit.NO_LEADER


def _print_update(cluster: LocalCluster, *, as_json: bool) -> None:
    """Print one update of ``status --watch``: a line of JSON, or a table that replaces the previous one."""
    status = ClusterStatus(cluster, with_connectivity=True)
    if as_json:
        print(json.dumps(status.as_json(), ensure_ascii=False))
    else:
        print("\x1b[H\x1b[2J" if sys.stdout.isatty() else "", end="")
        print(time.strftime("%H:%M:%S"), "leader:", status.view.leader or "none")
        status.print()
    sys.stdout.flush()


def _clean(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    root = cluster.layout.root
    refuse_to_delete_inherited(arguments, "clean")
    cluster.check_stopped(to_delete=True)
    question = f"remove all data of the cluster in {root}? [y/N] "
    if not arguments.yes and (arguments.json or not _confirmed(question)):
        print_stderr(f"nothing was removed; to skip the confirmation, run: {command_hint('clean --yes')}")
        return Exit.USAGE
    left = cluster.clean()
    _name_left_files(left)
    return report(arguments, f"removed the cluster in {root}", removed=str(root), left=list(map(str, left)))


def _name_left_files(paths: list[Path]) -> None:
    for path in paths:
        print_stderr(f"left {path} in place, because it may be yours")


def _confirmed(question: str) -> bool:
    try:
        return input(question).strip().lower() in ("y", "yes")
    except EOFError:
        print()
        return False
