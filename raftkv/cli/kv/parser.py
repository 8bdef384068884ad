"""Arguments of the subcommands for keys, leases, locks and elections."""

from argparse import ArgumentParser
from typing import Any

from raftkv.cli.args import client_subcommand, nested, parent, positive, whole_seconds
from raftkv.cli.kv.arguments import (
    add_delete_arguments,
    add_get_arguments,
    add_put_arguments,
    add_watch_arguments,
)
lazy from raftkv.cli.kv import export, history, keys, leases, lock, mirror, txn, watch


def _add_put(subparsers: Any) -> None:
    add_put_arguments(client_subcommand(subparsers, "put", "write a key", lambda: keys.put))


def _add_get(subparsers: Any) -> None:
    text = "read a key or a range of keys"
    parser = client_subcommand(subparsers, "get", text, lambda: keys.get)
    add_get_arguments(parser)
    text = "fetch a large range in several requests, all at one revision"
    parser.add_argument("--stream", action="store_true", help=text)


def _add_del(subparsers: Any) -> None:
    text = "delete a key or a range of keys"
    add_delete_arguments(client_subcommand(subparsers, "del", text, lambda: keys.delete))


def _add_txn(subparsers: Any) -> None:
    text = "run a txn from stdin: compares, then success and failure requests, split by empty lines"
    parser = client_subcommand(subparsers, "txn", text, lambda: txn.run)
    parser.add_argument("-i", "--interactive", action="store_true", help="prompt for each of the three parts")


def _add_watch(subparsers: Any) -> None:
    text = "print changes to keys as they happen; a command after -- is run for each event"
    add_watch_arguments(client_subcommand(subparsers, "watch", text, lambda: watch.run, takes_program=True))


def _add_history(subparsers: Any) -> None:
    text = "print every value that a key has had; `history check` checks recorded histories instead"
    parser = client_subcommand(subparsers, "history", text, lambda: history.history)
    parser.add_argument("key", metavar="KEY", help="the key; for a key named check, write `history -- check`")
    parser.add_argument("--limit", type=positive, metavar="N", help="print only the last N changes")


def _add_diff(subparsers: Any) -> None:
    text = "print the keys that differ between two revisions"
    parser = client_subcommand(subparsers, "diff", text, lambda: history.diff)
    parser.add_argument("since", metavar="REV1", type=positive, help="the revision to compare from")
    text = "the revision to compare to (default: the current one)"
    parser.add_argument("until", metavar="REV2", type=positive, nargs="?", help=text)
    _add_prefix(parser)


def _add_export(subparsers: Any) -> None:
    text = "print keys and values as JSON lines"
    parser = client_subcommand(subparsers, "export", text, lambda: export.export_keys)
    _add_prefix(parser)
    text = "read at revision N (default: the current one)"
    parser.add_argument("--rev", type=int, default=0, metavar="N", help=text)


def _add_import(subparsers: Any) -> None:
    text = "write the keys of an export that do not exist yet"
    parser = client_subcommand(subparsers, "import", text, lambda: export.import_keys)
    add = parser.add_argument
    add("file", metavar="FILE", nargs="?", default="-", help="output of `export` (default: stdin)")
    _add_prefix(parser)
    add("--leased", action="store_true", help="also import keys that had a lease, as permanent keys")
    add("--overwrite", action="store_true", help="replace existing keys whose value differs")
    _add_max_txn_ops(parser)


def _add_mirror(subparsers: Any) -> None:
    text = "copy keys to another cluster, then keep replicating changes"
    parser = client_subcommand(subparsers, "make-mirror", text, lambda: mirror.run)
    add = parser.add_argument
    add("destination", metavar="URL,...", help="client URLs of the destination cluster")
    _add_prefix(parser)
    add("--dest-prefix", default="", metavar="PREFIX", help="replace --prefix with this at the destination")
    add("--no-dest-prefix", action="store_true", help="strip --prefix from the keys at the destination")
    add("--rev", type=int, default=0, metavar="N", help="skip the copy, and mirror changes from revision N")
    text = "the destination gets none of the source's credentials; by default it is verified as the source is"
    add = parser.add_argument_group("destination options", text).add_argument
    add("--dest-cacert", metavar="FILE", help="CA certificates used to verify the destination")
    add("--dest-cert", metavar="FILE", help="client certificate to present to the destination")
    add("--dest-key", metavar="FILE", help="private key for --dest-cert")
    text = "use TLS for destination URLs without a scheme"
    add("--dest-insecure-transport=false", dest="dest_tls", action="store_const", const=True, help=text)
    names = ("--dest-insecure-transport", "--dest-insecure-transport=true")
    text = "do not use TLS for the destination just because the source has it"
    add(*names, dest="dest_tls", action="store_const", const=False, help=text)
    add("--dest-user", metavar="NAME[:PASSWORD]", help="user at the destination")
    add("--dest-password", metavar="PASSWORD", help="password for --dest-user (default: a prompt)")
    _add_max_txn_ops(parser)


def _add_prefix(parser: ArgumentParser) -> None:
    parser.add_argument("--prefix", default="", metavar="PREFIX", help="only keys that start with PREFIX")


def _add_max_txn_ops(parser: ArgumentParser) -> None:
    text = "operations per txn; must not exceed the members' --max-txn-ops (default: 128)"
    parser.add_argument("--max-txn-ops", type=positive, default=128, metavar="N", help=text)


def _add_lease(subparsers: Any) -> None:
    lease = nested(subparsers, "lease", "grant, renew and revoke leases")
    lease_id = parent("lease", metavar="ID", help="hexadecimal lease ID, as printed by `lease grant`")
    parser = client_subcommand(lease, "grant", "create a lease", lambda: leases.grant)
    text = "time to live unless renewed, such as 60 or 2min"
    parser.add_argument("ttl", metavar="TTL", type=whole_seconds, help=text)
    client_subcommand(lease, "revoke", "revoke a lease and delete its keys", lambda: leases.revoke, lease_id)
    text = "print a lease's remaining time to live"
    parser = client_subcommand(lease, "timetolive", text, lambda: leases.time_to_live, lease_id)
    parser.add_argument("--keys", action="store_true", help="also print the attached keys")
    text = "keep renewing a lease until Ctrl-C"
    parser = client_subcommand(lease, "keep-alive", text, lambda: leases.keep_alive, lease_id)
    parser.add_argument("--once", action="store_true", help="renew it once and exit")
    client_subcommand(lease, "list", "list all leases", lambda: leases.list_leases)


def _add_lock(subparsers: Any) -> None:
    text = "hold a lock while a command runs, or until Ctrl-C"
    add = client_subcommand(subparsers, "lock", text, lambda: lock.lock).add_argument
    add("name", metavar="NAME", help="name of the lock")
    add("program", metavar="COMMAND", nargs="*", help="command to run; put it after -- if it has options")
    text = "time after which a dead holder's lock is released, such as 10 or 2min (default: 10 seconds)"
    add("--ttl", type=whole_seconds, default=10, metavar="DURATION", help=text)


def _add_elect(subparsers: Any) -> None:
    text = "campaign in an election and stay leader until Ctrl-C, or observe the election"
    add = client_subcommand(subparsers, "elect", text, lambda: lock.elect).add_argument
    add("name", metavar="NAME", help="name of the election")
    add("proposal", metavar="PROPOSAL", nargs="?", help="value to publish as the leader")
    add("-l", "--listen", action="store_true", help="print each successive leader instead of campaigning")


BUILDERS = {
    "put": _add_put,
    "get": _add_get,
    "del": _add_del,
    "txn": _add_txn,
    "watch": _add_watch,
    "history": _add_history,
    "diff": _add_diff,
    "export": _add_export,
    "import": _add_import,
    "make-mirror": _add_mirror,
    "lease": _add_lease,
    "lock": _add_lock,
    "elect": _add_elect,
}
"""The function that adds each subcommand, so that a command line builds only the parser it needs."""
