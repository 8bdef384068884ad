"""The arguments of the verbs on keys."""

from typing import Any

from raftkv.cli.kv.key_arguments import add_delete, add_get, add_put, add_watch
from raftkv.cli.lab.history_parser import history_check_parser
from raftkv.cli.times import whole_seconds
from raftkv.cli.words import CLIENT, Later, positive, verb


def add_key_verbs(verbs: Any, only: str = "") -> None:
    """Add the verbs that read and write keys, or one of them."""
    for name, add in VERBS.items():
        if only in ("", name):
            add(verbs)


def _add_put(verbs: Any) -> None:
    add_put(verb(verbs, "put", "write one key", Later("kv.keys.put"), CLIENT, mixed=True))


def _add_get(verbs: Any) -> None:
    add_get(verb(verbs, "get", "print keys and their values", Later("kv.keys.get"), CLIENT, mixed=True))


def _add_del(verbs: Any) -> None:
    add_delete(verb(verbs, "del", "delete keys", Later("kv.keys.delete"), CLIENT, mixed=True))


def _add_txn(verbs: Any) -> None:
    text = "commit guards and operations from stdin as one"
    txn = verb(verbs, "txn", text, Later("kv.txn.run"), CLIENT, mixed=True)
    txn.add_argument("-i", "--interactive", action="store_true", help="say what is read next")


def _add_watch(verbs: Any) -> None:
    text = "print changes as they come; behind -- a command to run for each"
    add_watch(verb(verbs, "watch", text, Later("kv.watch.run"), CLIENT, mixed=True, runs=True))


def _add_history(verbs: Any) -> None:
    text = "print every value that a key had; `history check` checks recorded histories"
    history = verb(verbs, "history", text, Later("kv.history.history"), CLIENT, mixed=True)
    history.add_argument("key", metavar="KEY", help="one that is called check is written behind --")
    history.add_argument("--limit", type=positive, metavar="N", help="only the last N")
    history.inner["check"] = history_check_parser(history)


def _add_diff(verbs: Any) -> None:
    diff = verb(
        verbs,
        "diff",
        "print what changed between two revisions",
        Later("kv.history.diff"),
        CLIENT,
        mixed=True,
    )
    diff.add_argument("since", metavar="REV1", type=positive)
    diff.add_argument("until", metavar="REV2", type=positive, nargs="?", help="default: the present one")
    diff.add_argument("--prefix", default="", metavar="P", help="only keys that begin with P")


def _add_export(verbs: Any) -> None:
    text = "print keys and values as JSON lines"
    export = verb(verbs, "export", text, Later("kv.export.export_keys"), CLIENT, mixed=True)
    export.add_argument("--prefix", default="", metavar="P", help="only keys that begin with P")
    export.add_argument("--rev", type=int, default=0, metavar="N", help="as of this revision (default: now)")


def _add_import(verbs: Any) -> None:
    text = "write the keys of an export that are not there yet"
    load = verb(verbs, "import", text, Later("kv.export.import_keys"), CLIENT, mixed=True)
    load.add_argument(
        "file", metavar="FILE", nargs="?", default="-", help="what export printed (default: stdin)"
    )
    load.add_argument("--prefix", default="", metavar="P", help="only keys that begin with P")
    load.add_argument("--leased", action="store_true", help="also keys that had a lease, for good")
    load.add_argument("--overwrite", action="store_true", help="replace keys whose value differs")
    _add_ops(load)


def _add_mirror(verbs: Any) -> None:
    text = "copy keys to another cluster, and go on with what changes"
    mirror = verb(verbs, "make-mirror", text, Later("kv.mirror.run"), CLIENT, mixed=True)
    mirror.add_argument("destination", metavar="URL,..", help="client URLs of the other cluster")
    mirror.add_argument("--prefix", default="", metavar="P", help="only keys that begin with P")
    mirror.add_argument("--dest-prefix", default="", metavar="P", help="what these begin with there")
    mirror.add_argument("--no-dest-prefix", action="store_true", help="leave the prefix out there")
    text = "no copy: go on with the changes from this revision on"
    mirror.add_argument("--rev", type=int, default=0, metavar="N", help=text)
    _add_ops(mirror)


def _add_ops(parser: Any) -> None:
    text = "operations in one txn; members take --max-txn-ops of them (default: 128)"
    parser.add_argument("--max-txn-ops", type=positive, default=128, metavar="N", help=text)


def _add_lock(verbs: Any) -> None:
    text = "hold a lock while a command runs, or until Ctrl-C"
    lock = verb(verbs, "lock", text, Later("kv.holding.lock"), CLIENT, mixed=True)
    lock.add_argument("name", metavar="NAME")
    text = "a command to run; behind -- when it has options"
    lock.add_argument("program", metavar="COMMAND", nargs="*", help=text)
    text = "time after which the lock of a dead holder is released: 10, 2min (default: 10 seconds)"
    lock.add_argument("--ttl", type=whole_seconds, default=10, metavar="T", help=text)


def _add_elect(verbs: Any) -> None:
    text = "stand for election and lead until Ctrl-C, or tell who leads"
    elect = verb(verbs, "elect", text, Later("kv.holding.elect"), CLIENT, mixed=True)
    elect.add_argument("name", metavar="NAME", help="the election's")
    elect.add_argument("proposal", metavar="PROPOSAL", nargs="?", help="what the leader has to say")
    elect.add_argument("-l", "--listen", action="store_true", help="print who leads, and who comes after")


VERBS = {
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
    "lock": _add_lock,
    "elect": _add_elect,
}
"""What adds each verb."""
