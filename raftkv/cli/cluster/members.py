"""``raftkv leader``, ``add``, ``remove`` and ``snapshot take``, for the local cluster."""

import argparse

from raftkv.cli.cluster.lifecycle import AUTO, open_cluster, refuse_to_delete_inherited, report
from raftkv.cli.connection import MAINTENANCE_TIMEOUT_SECONDS
from raftkv.cli.exits import Exit
from raftkv.cli.names import named_member, wait_for_election
from raftkv.cli.output import format_size, print_stderr
from raftkv.errors import NoLeader, RaftKvError
from raftkv.lab.cluster import Layout, LocalCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.layout import parse_ports
from raftkv.lab.cluster.processes import wait_until
from raftkv.lab.cluster.status import STATUS_PATH

TRANSFER_TIMEOUT_SECONDS = 5.0


def run(name: str, arguments: argparse.Namespace) -> int:
    """Run the subcommand ``name`` and return its exit code."""
    actions = {"leader": _leader, "add": _add, "remove": _remove, "take_snapshot": _take_snapshot}
    changes = name != "leader" or bool(arguments.transfer)
    return actions[name](open_cluster(arguments, changes=changes), arguments)


def _leader(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    wait_for_election(cluster)
    if arguments.transfer:
        target = named_member(cluster, arguments.transfer).name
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
    wait_for_election(cluster)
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
    name = named_member(cluster, arguments.name).name
    refuse_to_delete_inherited(arguments, f"remove {name}")
    wait_for_election(cluster)
    cluster.remove(name)
    names = [other.name for other in cluster.layout.members]
    text = (
        f"removed {name} and deleted its data; the members are {', '.join(names)}; "
        f"add a new one with: {command_hint('add')}"
    )
    return report(arguments, text, member=name, members=names)


def _take_snapshot(cluster: LocalCluster, arguments: argparse.Namespace) -> int:
    """Make a member take a snapshot, by requesting a defragmentation, which ends with one."""
    member = named_member(cluster, arguments.name)
    client = cluster.clients.of(
        cluster.require_running([member]), response_timeout=MAINTENANCE_TIMEOUT_SECONDS
    )
    client.post_json("/v3/maintenance/defragment", {})
    snapshots = client.get_json("/raftkv/v1/snapshots")["snapshots"]
    if not snapshots:
        raise RaftKvError(f"{member.name} took no snapshot; its core must list Part.SNAPSHOTS in `parts`")
    taken = snapshots[-1]
    text = (
        f"{member.name} took a snapshot at index {taken['index']}, term {taken['term']}, "
        f"{format_size(taken['bytes'])}; it will restart from this snapshot\n"
        f"{_kept_log(cluster.layout, client.get_json(STATUS_PATH)['first_index'], taken['index'])}"
    )
    return report(
        arguments, text, member=member.name, index=taken["index"], term=taken["term"], bytes=taken["bytes"]
    )


def _kept_log(layout: Layout, first_index: int, snapshot_index: int) -> str:
    """Say how much of the log before a snapshot remains, which decides whether a follower ever gets it."""
    if first_index > snapshot_index:
        return (
            "it keeps no entry up to there, so as a leader it sends the snapshot to a follower that lacks one"
        )
    text = (
        f"it keeps entries {first_index} to {snapshot_index} too, so a follower that lacks only those "
        f"needs no snapshot"
    )
    count = layout.settings.get("snapshot-count")
    option = f"a --snapshot-count below {count}" if count else command_hint("up --snapshot-count 10")
    return f"{text}\nto keep fewer, stop the cluster, and start it with {option}"
