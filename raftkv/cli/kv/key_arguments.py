"""The arguments of ``get``, ``put`` and ``del``: of the verbs, and of the lines of a txn."""

import argparse
from typing import Any

ORDERS = ("ASCEND", "DESCEND")
TARGETS = ("CREATE", "KEY", "MODIFY", "VALUE", "VERSION")
LEVELS = ("l", "s", "linearizable", "serializable", "stale")


def add_get(get: argparse.ArgumentParser) -> None:
    """Add what ``get`` takes."""
    add_range(get)
    add = get.add_argument
    add("--rev", type=int, default=0, metavar="N", help="as of this revision (default: now)")
    add("--limit", type=int, default=0, metavar="N", help="at most N keys")
    add("--keys-only", action="store_true", help="without values")
    add("--count-only", action="store_true", help="only how many keys there are")
    add("--print-value-only", action="store_true", help="values without their keys")
    _add_choice(add, "--order", ORDERS, "how keys are sorted (default: ASCEND)")
    _add_choice(add, "--sort-by", TARGETS, "by what they are sorted (default: KEY)")
    text = "l: the newest state; s: one member's, without asking the others, maybe stale (default: l)"
    add("--consistency", choices=LEVELS, default="l", metavar="LEVEL", help=text)
    add("--serializable", action="store_true", help="the same as --consistency s")


def add_put(put: argparse.ArgumentParser) -> None:
    """Add what ``put`` takes."""
    add = put.add_argument
    add("key", metavar="KEY")
    add("value", metavar="VALUE", nargs="?", help="left out: read from stdin")
    add("--lease", default="0", metavar="ID", help="the lease at whose end the key goes")
    add("--prev-kv", action="store_true", help="print the key and value before")
    add("--ignore-value", action="store_true", help="keep the value")
    add("--ignore-lease", action="store_true", help="keep the lease")


def add_delete(delete: argparse.ArgumentParser) -> None:
    """Add what ``del`` takes."""
    add_range(delete)
    delete.add_argument("--prev-kv", action="store_true", help="print what was deleted")


def add_range(parser: argparse.ArgumentParser) -> None:
    """Add a key, and what makes a range of it."""
    add = parser.add_argument
    add("key", metavar="KEY")
    add("range_end", metavar="RANGE_END", nargs="?", help="all keys from KEY to before this one")
    add("--prefix", action="store_true", help="all keys that begin with KEY")
    add("--from-key", action="store_true", help="all keys from KEY on")


def _add_choice(add: Any, name: str, choices: tuple[str, ...], text: str) -> None:
    add(name, type=str.upper, choices=choices, metavar="|".join(choices), help=text)


def add_watch(watch: argparse.ArgumentParser) -> None:
    """Add what ``watch`` takes."""
    add = watch.add_argument
    add("key", metavar="KEY", nargs="?", help="default: $RAFTKV_WATCH_KEY")
    add("range_end", metavar="RANGE_END", nargs="?", help="all keys from KEY to before this one")
    add("--prefix", action="store_true", help="all keys that begin with KEY")
    add(
        "--rev", type=int, default=0, metavar="N", help="changes from this revision on (default: from now on)"
    )
    add("--prev-kv", action="store_true", help="print the key and value before too")
    add("--limit", type=int, metavar="N", help="end after N changes")
    add("--progress-notify", action="store_true", help="in JSON: tell now and then how far the watch is")
    add("-i", "--interactive", action="store_true", help="read watches from stdin, one a line: watch KEY ...")
