"""``raftkv get``, ``put`` and ``del``, and the request builders that ``txn`` shares with them."""

import argparse
import os
import shlex

from raftkv.cli.endpoints import connect
from raftkv.cli.exits import Exit
from raftkv.cli.kv.forms import show
from raftkv.cli.kv.key_answers import Deleted, Pairs, Written
from raftkv.cli.kv.key_requests import delete_body, is_one_key, put_body, range_body
from raftkv.cli.kv.pairs import packed, revision_of
from raftkv.cli.output import say
from raftkv.client import SyncClient
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.errors import command_hint


def get(arguments: argparse.Namespace) -> int:
    """Print a key or a range with the values. A missing single key exits with ``NOT_FOUND``."""
    body = range_body(arguments)
    answer = Pairs(connect(arguments).read("/v3/kv/range", body), arguments)
    show(answer, arguments)
    if answer.pairs or arguments.count_only:
        return Exit.OK
    if not is_one_key(arguments):
        say(f"raftkv: there is no key {'with the prefix' if arguments.prefix else 'from'} {arguments.key!r}")
        return Exit.OK
    at = f" at revision {arguments.rev}" if arguments.rev else ""
    say(f"raftkv: there is no key {arguments.key!r}{at}")
    return Exit.NOT_FOUND


def put(arguments: argparse.Namespace) -> int:
    """Write one key."""
    body = put_body(arguments)
    client = connect(arguments)
    answer = client.write("/v3/kv/put", body)
    show(Written(answer, arguments), arguments)
    if arguments.value is None and not arguments.ignore_value and not body["value"]:
        old = _old_value_hint(client, arguments.key, revision_of(answer) - 1)
        say(f"raftkv: warning: no VALUE given and stdin is empty, so {arguments.key!r} is now empty{old}")
    return Exit.OK


def _old_value_hint(client: SyncClient, key: str, revision: int) -> str:
    """Return the clause that names the revision with a key's old value, or "" if no value was lost.

    This is a separate read because ``prev_kv`` would make the put fail for a user who may only write.
    """
    words = ["get", "--rev", str(revision), *(["--"] if key.startswith("-") else []), key]
    command = command_hint(shlex.join(words))
    try:
        found = client.read("/v3/kv/range", {"key": packed(os.fsencode(key)), "revision": revision})
    except RaftKvError:
        return f"; if it had a value, that is at revision {revision}: {command}"
    if not any(pair.get("value") for pair in found.get("kvs", [])):
        return ""
    return f"; revision {revision} still has the old value: {command}"


def delete(arguments: argparse.Namespace) -> int:
    """Delete a key or a range. As in etcdctl, deleting nothing is not an error."""
    body = delete_body(arguments)
    answer = Deleted(connect(arguments).write("/v3/kv/deleterange", body), arguments)
    show(answer, arguments)
    if not answer.count and is_one_key(arguments):
        say(f"raftkv: there was no key {arguments.key!r}")
    return Exit.OK
