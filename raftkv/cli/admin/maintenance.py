"""``raftkv alarm``, ``defrag``, ``compaction`` and ``move-leader``."""

import argparse

from raftkv.cli.admin.endpoint import urls_of
from raftkv.cli.admin.members import member_id
from raftkv.cli.connection import connect, endpoints_for_majority
from raftkv.cli.exits import Exit, exit_for
from raftkv.cli.output import Summary, error_text, print_result, print_stderr
from raftkv.client import SyncClient
from raftkv.errors import NoLeader, RaftKvError


def alarm_list(arguments: argparse.Namespace) -> int:
    """Print the active alarms."""
    _show_alarms(connect(arguments).alarms(), arguments)
    return Exit.OK


def alarm_disarm(arguments: argparse.Namespace) -> int:
    """Disarm all alarms and print them."""
    client = connect(arguments)
    alarms = client.alarms()
    for member, alarm in alarms:
        client.disarm(member, alarm)
    _show_alarms(alarms, arguments)
    return Exit.OK


def _show_alarms(alarms: list[tuple[int, str]], arguments: argparse.Namespace) -> None:
    lines = [f"memberID:{member} alarm:{alarm}" for member, alarm in alarms]
    values = [{"member_id": f"{member:x}", "alarm": alarm} for member, alarm in alarms]
    print_result(Summary(lines, values), arguments)


def defrag(arguments: argparse.Namespace) -> int:
    """Defragment each endpoint in turn, continuing past those that fail."""
    code, done = Exit.OK, []
    for url in urls_of(arguments):
        try:
            connect(arguments, [url], slow=True).post_json("/v3/maintenance/defragment", {})
        except RaftKvError as error:
            code = Exit(exit_for(error))
            print_stderr(f"Failed to defragment etcd member[{url}] ({error})")
            continue
        done.append(url)
    lines = [f"Finished defragmenting etcd member[{url}]" for url in done]
    print_result(Summary(lines, {"defragmented": done}), arguments)
    return code


def compaction(arguments: argparse.Namespace) -> int:
    """Discard the history before a revision."""
    client = connect(arguments, slow=arguments.physical)
    client.compact(arguments.revision, physical=arguments.physical)
    line = f"compacted revision {arguments.revision}"
    print_result(Summary([line], {"compacted": arguments.revision}), arguments)
    return Exit.OK


def move_leader(arguments: argparse.Namespace) -> int:
    """Transfer leadership to the member with the given name or hexadecimal ID."""
    leader, client = _leader(arguments)
    target = member_id(client, arguments.member)
    client.post_json("/v3/maintenance/transfer-leadership", {"targetID": str(target)})
    line = f"Leadership transferred from {leader:x} to {target:x}"
    print_result(Summary([line], {"from": f"{leader:x}", "to": f"{target:x}"}), arguments)
    return Exit.OK


def _leader(arguments: argparse.Namespace) -> tuple[int, SyncClient]:
    """Return the leader's ID and a client connected to it. Raises NoLeader if no endpoint knows a leader.

    If all endpoints are followers, the leader's URL is taken from their member list.
    """
    urls, followers = endpoints_for_majority(arguments), []
    for url in urls:
        client = connect(arguments, [url])
        try:
            status = client.status()
        except RaftKvError as error:
            print_stderr(error_text(error))
            continue
        leader, queried = int(status.get("leader", 0)), int(status.get("header", {}).get("member_id", 0))
        if leader and leader == queried:
            return leader, client
        followers.append((client, queried, leader))
    for client, queried, leader in followers:
        members = {int(member["ID"]): member for member in client.members(serializable=True)}
        if found := members.get(leader, {}).get("clientURLs"):
            names = [str(members.get(one, {}).get("name") or f"{one:x}") for one in (queried, leader)]
            print_stderr("raftkv: {} is a follower; sending the request to the leader, {}".format(*names))
            return leader, connect(arguments, found)
    raise NoLeader(f"no leader among {', '.join(urls)}")
