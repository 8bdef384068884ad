"""Arguments that several parsers share: those of the subcommands, and of lines that are read from stdin."""

from argparse import ArgumentParser

SORT_ORDERS = ("ASCEND", "DESCEND")
SORT_TARGETS = ("CREATE", "KEY", "MODIFY", "VALUE", "VERSION")
CONSISTENCY_LEVELS = ("l", "s", "linearizable", "serializable", "stale")

_RANGE_END = "select the keys from KEY up to but not including RANGE_END"
_PREFIX = "select the keys that start with KEY"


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
