"""``raftkv member list``, ``add``, ``remove``, ``update`` and ``promote``, with etcdctl's output."""

import argparse
from collections.abc import Sequence
from typing import Any

from raftkv.cli.connection import connect
from raftkv.cli.exits import Exit
from raftkv.cli.output import Facts, show
from raftkv.client import SyncClient
from raftkv.errors import ConfigError


def list_members(arguments: argparse.Namespace) -> int:
    """Print the members, one per line."""
    raw = connect(arguments).members(serializable=arguments.serializable)
    members = [_fields(member) for member in raw]
    lines = []
    for member in members:
        started = "started" if member["name"] else "unstarted"
        urls = ",".join(member["peer_urls"]), ",".join(member["client_urls"])
        lines.append(
            ", ".join([member["id"], started, member["name"], *urls, str(member["is_learner"]).lower()])
        )
    show(Facts(lines, members), arguments)
    return Exit.OK


def add(arguments: argparse.Namespace) -> int:
    """Add a member, and print the environment variables to start it with."""
    client = connect(arguments)
    urls = _urls(arguments)
    answer = client.change_members("add", {"peerURLs": urls, "isLearner": arguments.learner})
    added = int(answer["member"]["ID"])
    variables = _variables(arguments.name, added, urls, answer["members"])
    sentence = f"Member {added:x} added to cluster {_cluster(answer):x}"
    lines = [sentence, "", *(f'{name}="{value}"' for name, value in variables.items())]
    show(Facts(lines, {**_changed(answer, added), "environment": variables}), arguments)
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


def _change(arguments: argparse.Namespace, verb: str, words: str, more: dict[str, Any] | None = None) -> int:
    client = connect(arguments)
    member = member_id(client, arguments.member)
    answer = client.change_members(verb, {"ID": str(member), **(more or {})})
    show(Facts([f"Member {member:x} {words} {_cluster(answer):x}"], _changed(answer, member)), arguments)
    return Exit.OK


def member_id(client: SyncClient, text: str) -> int:
    """Return the ID of the member given by name or hexadecimal ID. Raises ConfigError."""
    members = client.members(serializable=True)
    named = [int(member["ID"]) for member in members if member.get("name") == text]
    if named:
        return named[0]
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


def _changed(answer: dict[str, Any], member: int) -> dict[str, Any]:
    members = [_fields(one) for one in answer.get("members", [])]
    return {"cluster": f"{_cluster(answer):x}", "member": f"{member:x}", "members": members}


def _cluster(answer: dict[str, Any]) -> int:
    return int(answer.get("header", {}).get("cluster_id", 0))


def _urls(arguments: argparse.Namespace) -> list[str]:
    return [url for text in arguments.peer_urls for url in text.split(",") if url]
