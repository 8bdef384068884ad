"""Arguments of the subcommands for keys, leases, locks and elections."""

from argparse import ArgumentParser
from typing import Any

from raftkv.cli.args import LazyHandler, client_subcommand, nested, parent, positive, whole_seconds
lazy from raftkv.cli.lab.parser import history_check_parser

SORT_ORDERS = ("ASCEND", "DESCEND")
SORT_TARGETS = ("CREATE", "KEY", "MODIFY", "VALUE", "VERSION")
CONSISTENCY_LEVELS = ("l", "s", "linearizable", "serializable", "stale")

_RANGE_END = "select the keys from KEY up to but not including RANGE_END"
_PREFIX = "select the keys that start with KEY"


# ---------------------------------------------------------------- arguments that other parsers also use


def add_range_arguments(parser: ArgumentParser) -> None:
    """Add KEY and the arguments that extend it to a range."""
    add = parser.add_argument
    add("key", metavar="KEY", help="the key, or the start of a range")
    add("range_end", metavar="RANGE_END", nargs="?", help=_RANGE_END)
    add("--prefix", action="store_true", help=_PREFIX)
    add("--from-key", action="store_true", help="select KEY and all keys that sort after it")


def add_get_arguments(parser: ArgumentParser) -> None:
    """Add the arguments of ``get``, as a subcommand or as a line of a txn."""
    add_range_arguments(parser)
    add = parser.add_argument
    add("--rev", type=int, default=0, metavar="N", help="read at revision N (default: the current one)")
    add("--limit", type=int, default=0, metavar="N", help="return at most N keys")
    for bound, compared in (("min", "N or later"), ("max", "N or earlier")):
        for kind, done in (("mod", "last modified"), ("create", "created")):
            text = f"only keys {done} at revision {compared}"
            add(f"--{bound}-{kind}-rev", type=int, default=0, metavar="N", help=text)
    add("--keys-only", action="store_true", help="print keys without their values")
    add("--count-only", action="store_true", help="print only the number of keys")
    add("--print-value-only", action="store_true", help="print values without their keys")
    for name, choices, text in (
        ("--order", SORT_ORDERS, "sort order (default: ASCEND)"),
        ("--sort-by", SORT_TARGETS, "sort target (default: KEY)"),
    ):
        add(name, type=str.upper, choices=choices, metavar="|".join(choices), help=text)
    text = "l: linearizable; s: serializable, read from one member and possibly stale (default: l)"
    add("--consistency", choices=CONSISTENCY_LEVELS, default="l", metavar="LEVEL", help=text)
    add("--serializable", action="store_true", help="same as --consistency s")


def add_put_arguments(parser: ArgumentParser) -> None:
    """Add the arguments of ``put``, as a subcommand or as a line of a txn."""
    add = parser.add_argument
    add("key", metavar="KEY", help="the key to write")
    add("value", metavar="VALUE", nargs="?", help="its new value (default: read it from stdin)")
    add("--lease", default="0", metavar="ID", help="attach the key to this lease (hexadecimal ID)")
    add("--prev-kv", action="store_true", help="print the previous key-value pair")
    add("--ignore-value", action="store_true", help="keep the key's current value")
    add("--ignore-lease", action="store_true", help="keep the key's current lease")


def add_delete_arguments(parser: ArgumentParser) -> None:
    """Add the arguments of ``del``, as a subcommand or as a line of a txn."""
    add_range_arguments(parser)
    parser.add_argument("--prev-kv", action="store_true", help="print the deleted key-value pairs")
    text = "confirm a deletion up to RANGE_END, as in etcdctl; raftkv does not need it"
    parser.add_argument("--range", action="store_true", help=text)


def add_watch_arguments(parser: ArgumentParser) -> None:
    """Add the arguments of ``watch``, as a subcommand or as a line of ``watch -i``."""
    add = parser.add_argument
    add("key", metavar="KEY", nargs="?", help="the key to watch (default: $RAFTKV_WATCH_KEY)")
    add("range_end", metavar="RANGE_END", nargs="?", help=_RANGE_END)
    add("--prefix", action="store_true", help=_PREFIX)
    add("--rev", type=int, default=0, metavar="N", help="start at revision N (default: the next one)")
    add("--prev-kv", action="store_true", help="also print the previous key-value pair of each event")
    add("--limit", type=int, metavar="N", help="exit after N events")
    text = "request periodic progress notifications; only JSON output shows them"
    add("--progress-notify", action="store_true", help=text)
    add("-i", "--interactive", action="store_true", help="read one `watch KEY ...` per line from stdin")


# ---------------------------------------------------------------- subcommands


def _add_put(subparsers: Any) -> None:
    add_put_arguments(client_subcommand(subparsers, "put", "write a key", LazyHandler("kv.keys.put")))


def _add_get(subparsers: Any) -> None:
    text = "read a key or a range of keys"
    parser = client_subcommand(subparsers, "get", text, LazyHandler("kv.keys.get"))
    add_get_arguments(parser)
    text = "fetch a large range in several requests, all at one revision"
    parser.add_argument("--stream", action="store_true", help=text)


def _add_del(subparsers: Any) -> None:
    text = "delete a key or a range of keys"
    add_delete_arguments(client_subcommand(subparsers, "del", text, LazyHandler("kv.keys.delete")))


def _add_txn(subparsers: Any) -> None:
    text = "run a txn from stdin: compares, then success and failure requests, split by empty lines"
    parser = client_subcommand(subparsers, "txn", text, LazyHandler("kv.txn.run"))
    parser.add_argument("-i", "--interactive", action="store_true", help="prompt for each of the three parts")


def _add_watch(subparsers: Any) -> None:
    text = "print changes to keys as they happen; a command after -- is run for each event"
    add_watch_arguments(
        client_subcommand(subparsers, "watch", text, LazyHandler("kv.watch.run"), takes_program=True)
    )


def _add_history(subparsers: Any) -> None:
    text = "print every value that a key has had; `history check` checks recorded histories instead"
    parser = client_subcommand(subparsers, "history", text, LazyHandler("kv.history.history"))
    parser.add_argument("key", metavar="KEY", help="the key; for a key named check, write `history -- check`")
    parser.add_argument("--limit", type=positive, metavar="N", help="print only the last N changes")
    parser.overrides["check"] = history_check_parser(parser)


def _add_diff(subparsers: Any) -> None:
    text = "print the keys that differ between two revisions"
    parser = client_subcommand(subparsers, "diff", text, LazyHandler("kv.history.diff"))
    parser.add_argument("since", metavar="REV1", type=positive, help="the revision to compare from")
    text = "the revision to compare to (default: the current one)"
    parser.add_argument("until", metavar="REV2", type=positive, nargs="?", help=text)
    _add_prefix(parser)


def _add_export(subparsers: Any) -> None:
    text = "print keys and values as JSON lines"
    parser = client_subcommand(subparsers, "export", text, LazyHandler("kv.export.export_keys"))
    _add_prefix(parser)
    text = "read at revision N (default: the current one)"
    parser.add_argument("--rev", type=int, default=0, metavar="N", help=text)


def _add_import(subparsers: Any) -> None:
    text = "write the keys of an export that do not exist yet"
    parser = client_subcommand(subparsers, "import", text, LazyHandler("kv.export.import_keys"))
    add = parser.add_argument
    add("file", metavar="FILE", nargs="?", default="-", help="output of `export` (default: stdin)")
    _add_prefix(parser)
    add("--leased", action="store_true", help="also import keys that had a lease, as permanent keys")
    add("--overwrite", action="store_true", help="replace existing keys whose value differs")
    _add_max_txn_ops(parser)


def _add_mirror(subparsers: Any) -> None:
    text = "copy keys to another cluster, then keep replicating changes"
    parser = client_subcommand(subparsers, "make-mirror", text, LazyHandler("kv.mirror.run"))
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
    parser = client_subcommand(lease, "grant", "create a lease", LazyHandler("kv.leases.grant"))
    text = "time to live unless renewed, such as 60 or 2min"
    parser.add_argument("ttl", metavar="TTL", type=whole_seconds, help=text)
    client_subcommand(
        lease, "revoke", "revoke a lease and delete its keys", LazyHandler("kv.leases.revoke"), lease_id
    )
    text = "print a lease's remaining time to live"
    parser = client_subcommand(lease, "timetolive", text, LazyHandler("kv.leases.time_to_live"), lease_id)
    parser.add_argument("--keys", action="store_true", help="also print the attached keys")
    text = "keep renewing a lease until Ctrl-C"
    parser = client_subcommand(lease, "keep-alive", text, LazyHandler("kv.leases.keep_alive"), lease_id)
    parser.add_argument("--once", action="store_true", help="renew it once and exit")
    client_subcommand(lease, "list", "list all leases", LazyHandler("kv.leases.list_leases"))


def _add_lock(subparsers: Any) -> None:
    text = "hold a lock while a command runs, or until Ctrl-C"
    add = client_subcommand(subparsers, "lock", text, LazyHandler("kv.lock.lock")).add_argument
    add("name", metavar="NAME", help="name of the lock")
    add("program", metavar="COMMAND", nargs="*", help="command to run; put it after -- if it has options")
    text = "time after which a dead holder's lock is released, such as 10 or 2min (default: 10 seconds)"
    add("--ttl", type=whole_seconds, default=10, metavar="DURATION", help=text)


def _add_elect(subparsers: Any) -> None:
    text = "campaign in an election and stay leader until Ctrl-C, or observe the election"
    add = client_subcommand(subparsers, "elect", text, LazyHandler("kv.lock.elect")).add_argument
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
