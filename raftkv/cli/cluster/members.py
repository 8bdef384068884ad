"""``raftkv leader``, ``add``, ``remove`` and ``snapshot take``, for the local cluster."""

import argparse

from raftkv.cli.cluster.lifecycle import AUTO, open_cluster, report
from raftkv.cli.connection import MAINTENANCE_TIMEOUT_SECONDS
from raftkv.cli.exits import Exit
from raftkv.cli.output import format_size, print_stderr
from raftkv.errors import NoLeader
from raftkv.lab.cluster import LocalCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.layout import parse_ports
from raftkv.lab.cluster.processes import wait_until

TRANSFER_TIMEOUT_SECONDS = 5.0


def run(name: str, arguments: argparse.Namespace) -> int:
    """Run the subcommand ``name`` and return its exit code."""
    actions = {"leader": _leader, "add": _add, "remove": _remove, "take_snapshot": _take_snapshot}
    return actions[name](open_cluster(arguments), arguments)


def _leader(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    if arguments.transfer:
        target = cluster.layout.member(arguments.transfer).name
        before = cluster.transfer(target)
        wait_until(lambda: cluster.look().leader == target, TRANSFER_TIMEOUT_SECONDS)
        if before != target:
            print_stderr(f"{before} transferred its leadership")
    view = cluster.look()
    if not view.leader:
        raise NoLeader(f"no leader: {view.missing}; see: {command_hint('status')}")
    leader = next(member for member in view.members if member.name == view.leader)
    followers = [
        member.name for member in view.members if member.leader == leader.member_id != member.member_id
    ]
    others = [member.name for member in view.members if member.name not in (leader.name, *followers)]
    text = f"{leader.name} leads in term {leader.term}; followers: {', '.join(followers) or 'none'}"
    text += f"; not following it: {', '.join(others)}" if others else ""
    if not leader.healthy:  # an isolated leader may not know yet that it was deposed
        text = f"{leader.name} claims to lead in term {leader.term}, but is unhealthy: {leader.reason}"
    report(
        arguments,
        text,
        leader=leader.name,
        term=leader.term,
        serves=leader.healthy,
        followers=followers,
        others=others,
    )
    return Exit.OK if leader.healthy else Exit.NO_LEADER


def _add(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    member = cluster.add(parse_ports(arguments.ports) if arguments.ports not in (None, "", AUTO) else ())
    names = [other.name for other in cluster.layout.members]
    text = (
        f"added {member.name} as a voter at {member.client_url}; the members are {', '.join(names)}; "
        f"remove it with: {command_hint(f'remove {member.name}')}"
    )
    return report(
        arguments,
        text,
        member=member.name,
        client_url=member.client_url,
        peer_url=member.peer_url,
        members=names,
    )


def _remove(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    name = cluster.layout.member(arguments.name).name
    cluster.remove(name)
    names = [other.name for other in cluster.layout.members]
    text = (
        f"removed {name} and deleted its directory; the members are {', '.join(names)}; "
        f"add a new one with: {command_hint('add')}"
    )
    return report(arguments, text, member=name, members=names)


def _take_snapshot(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    """Make a member take a snapshot, by requesting a defragmentation, which ends with one."""
    member = cluster.layout.member(arguments.name)
    client = cluster.clients.of(
        cluster.require_running([member]), response_timeout=MAINTENANCE_TIMEOUT_SECONDS
    )
    client.post_json("/v3/maintenance/defragment", {})
    taken = client.get_json("/raftkv/v1/snapshots")["snapshots"][-1]
    text = (
        f"{member.name} took a snapshot at index {taken['index']}, term {taken['term']}, "
        f"{format_size(taken['bytes'])}; it will restart from this snapshot"
    )
    return report(
        arguments, text, member=member.name, index=taken["index"], term=taken["term"], bytes=taken["bytes"]
    )
