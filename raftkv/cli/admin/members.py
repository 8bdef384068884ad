"""``raftkv member list``, ``add``, ``remove``, ``update`` and ``promote``, with etcdctl's output."""

import argparse
from collections.abc import Sequence
from typing import Any

from raftkv.cli.args import LEADER
from raftkv.cli.connection import connect
from raftkv.cli.exits import Exit
from raftkv.cli.kv.keys import IS_SERIALIZABLE
from raftkv.cli.output import Summary, print_result
from raftkv.client import SyncClient
from raftkv.errors import ConfigError, NoLeader


def list_members(arguments: argparse.Namespace) -> int:
    """Print the members, one per line."""
    serializable = arguments.serializable or IS_SERIALIZABLE[arguments.consistency]
    raw = connect(arguments, serializable=serializable).members(serializable=serializable)
    members = [_fields(member) for member in raw]
    lines = []
    for member in members:
        started = "started" if member["name"] else "unstarted"
        urls = ",".join(member["peer_urls"]), ",".join(member["client_urls"])
        lines.append(
            ", ".join([member["id"], started, member["name"], *urls, str(member["is_learner"]).lower()])
        )
    print_result(Summary(lines, members), arguments)
    return Exit.OK


def add(arguments: argparse.Namespace) -> int:
    """Add a member, and print the environment variables to start it with."""
    client = connect(arguments)
    urls = _urls(arguments)
    response = client.change_members("add", {"peerURLs": urls, "isLearner": arguments.learner})
    added = int(response["member"]["ID"])
    variables = _variables(arguments.name, added, urls, response["members"])
    sentence = f"Member {added:x} added to cluster {_cluster(response):x}"
    lines = [sentence, "", *(f'{name}="{value}"' for name, value in variables.items())]
    print_result(Summary(lines, {**_changed(response, added), "environment": variables}), arguments)
    return Exit.OK


def _variables(
    name: str, added: int, urls: Sequence[str], members: Sequence[dict[str, Any]]
) -> dict[str, str]:
    """Return the variables with which ``raftkv serve`` joins. Other unstarted members are named by ID."""
    cluster = []
    for member in members:
        number = int(member["ID"])
        called = name if number == added else member.get("name") or f"{number:x}"
        cluster += [f"{called}={url}" for url in member["peerURLs"]]
    return {
        "RAFTKV_NAME": name,
        "RAFTKV_INITIAL_CLUSTER": ",".join(cluster),
        "RAFTKV_INITIAL_ADVERTISE_PEER_URLS": ",".join(urls),
        "RAFTKV_INITIAL_CLUSTER_STATE": "existing",
    }


def remove(arguments: argparse.Namespace) -> int:
    """Remove a member permanently."""
    return _change(arguments, "remove", "removed from cluster")


def promote(arguments: argparse.Namespace) -> int:
    """Promote a learner to a voter."""
    return _change(arguments, "promote", "promoted in cluster")


def update(arguments: argparse.Namespace) -> int:
    """Change a member's peer URLs."""
    return _change(arguments, "update", "updated in cluster", {"peerURLs": _urls(arguments)})


def _change(
    arguments: argparse.Namespace, action: str, words: str, more: dict[str, Any] | None = None
) -> int:
    client = connect(arguments)
    member = member_id(client, arguments.member)
    response = client.change_members(action, {"ID": str(member), **(more or {})})
    print_result(
        Summary([f"Member {member:x} {words} {_cluster(response):x}"], _changed(response, member)), arguments
    )
    return Exit.OK


def member_id(client: SyncClient, text: str) -> int:
    """Return the ID of the member given by name, by hexadecimal ID or as ``leader``.

    Raises ConfigError and NoLeader.
    """
    members = client.members(serializable=True)
    named = [int(member["ID"]) for member in members if member.get("name") == text]
    if named:
        return named[0]
    if text == LEADER:
        if leader := int(client.status().get("leader", 0)):
            return leader
        raise NoLeader("the member that was asked knows no leader")
    try:
        return int(text, 16)
    except ValueError:
        names = ", ".join(f"{member.get('name', '')} ({int(member['ID']):x})" for member in members)
        raise ConfigError(f"there is no member {text!r}; the members are {names}") from None


def _fields(member: dict[str, Any]) -> dict[str, Any]:
    """Return a member's fields for output. The ID is hexadecimal, as the subcommands accept it."""
    return {
        "id": f"{int(member['ID']):x}",
        "name": str(member.get("name", "")),
        "peer_urls": list(member.get("peerURLs", [])),
        "client_urls": list(member.get("clientURLs", [])),
        "is_learner": bool(member.get("isLearner", False)),
    }


def _changed(response: dict[str, Any], member: int) -> dict[str, Any]:
    members = [_fields(one) for one in response.get("members", [])]
    return {"cluster": f"{_cluster(response):x}", "member": f"{member:x}", "members": members}


def _cluster(response: dict[str, Any]) -> int:
    return int(response.get("header", {}).get("cluster_id", 0))


def _urls(arguments: argparse.Namespace) -> list[str]:
    return [url for text in arguments.peer_urls for url in text.split(",") if url]
