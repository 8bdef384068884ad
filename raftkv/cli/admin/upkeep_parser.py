"""The arguments of the verbs on leases, members, endpoints, alarms and space, backups, and of the checks."""

import argparse
from typing import Any

from raftkv.cli.times import whole_seconds
from raftkv.cli.words import CLIENT, JSON, Later, group, parent, positive, verb


def add_upkeep_verbs(verbs: Any) -> None:
    """Add the verbs that keep a cluster going."""
    _add_leases(verbs)
    _add_members(verbs)
    _add_endpoint(verbs)
    _add_space(verbs)
    _add_auth(verbs)
    _add_snapshot(verbs)
    _add_checks(verbs)


def add_only(verbs: Any, name: str) -> bool:
    """Add what one verb needs, if that is known here; most of these are short calls to a cluster."""
    if add := _ALONE.get(name):
        add(verbs)
    return add is not None


def _add_leases(verbs: Any) -> None:
    leases = group(verbs, "lease", "make, renew and end leases", "Make, renew and end leases.")
    which = parent("lease", metavar="ID", help="in hexadecimal, as grant prints it")
    grant = verb(leases, "grant", "make a lease", Later("kv.leases.grant"), CLIENT, mixed=True)
    grant.add_argument("ttl", metavar="TTL", type=whole_seconds, help="lifetime unless renewed: 60, 2min")
    verb(
        leases,
        "revoke",
        "end a lease and delete its keys",
        Later("kv.leases.revoke"),
        which,
        CLIENT,
        mixed=True,
    )
    text = "print how long a lease has left"
    left = verb(leases, "timetolive", text, Later("kv.leases.time_to_live"), which, CLIENT, mixed=True)
    left.add_argument("--keys", action="store_true", help="also the keys that hang on it")
    text = "renew a lease again and again"
    renew = verb(leases, "keep-alive", text, Later("kv.leases.keep_alive"), which, CLIENT, mixed=True)
    renew.add_argument("--once", action="store_true", help="only once")
    verb(leases, "list", "print all leases", Later("kv.leases.list_leases"), CLIENT, mixed=True)


def _add_members(verbs: Any) -> None:
    text = "List the members of a cluster, and change them while it runs."
    actions = group(verbs, "member", "list, add and remove members", text)
    urls = parent("--peer-urls", action="append", required=True, metavar="URL,..", help="its peer URLs")
    which = parent("member", metavar="MEMBER", help="its name, or its id in hexadecimal")
    listing = verb(
        actions, "list", "list the members", Later("admin.members.list_members"), CLIENT, mixed=True
    )
    listing.add_argument("--serializable", action="store_true", help="as one member knows them")
    add = verb(
        actions,
        "add",
        "add a member, to be started then",
        Later("admin.members.add"),
        urls,
        CLIENT,
        mixed=True,
    )
    add.add_argument("name", metavar="NAME", help="what it will be called")
    add.add_argument("--learner", action="store_true", help="it gets the log and has no vote yet")
    verb(
        actions,
        "remove",
        "remove a member for good",
        Later("admin.members.remove"),
        which,
        CLIENT,
        mixed=True,
    )
    text = "give a member other peer URLs"
    verb(actions, "update", text, Later("admin.members.update"), which, urls, CLIENT, mixed=True)
    verb(actions, "promote", "let a learner vote", Later("admin.members.promote"), which, CLIENT, mixed=True)


_ALL = parent("--cluster", action="store_true", help="all members of the cluster, not only those given")


def _add_endpoint(verbs: Any) -> None:
    questions = group(verbs, "endpoint", "ask each member on its own", "Ask each member on its own.")
    text = "tell which members can serve"
    verb(questions, "health", text, Later("admin.endpoint.health"), _ALL, CLIENT, mixed=True)
    text = "print what each member says of itself"
    verb(questions, "status", text, Later("admin.endpoint.status"), _ALL, CLIENT, mixed=True)
    text = "print a checksum of each member's data"
    hash_kv = verb(questions, "hashkv", text, Later("admin.endpoint.hash_kv"), _ALL, CLIENT, mixed=True)
    hash_kv.add_argument("--rev", type=int, default=0, metavar="N", help="up to this revision (default: all)")


def _add_space(verbs: Any) -> None:
    text = "let history before a revision go"
    compaction = verb(verbs, "compaction", text, Later("admin.maintenance.compaction"), CLIENT, mixed=True)
    compaction.add_argument("revision", metavar="REVISION", type=int)
    compaction.add_argument("--physical", action="store_true", help="wait until it is gone on that member")
    text = "let members give up room they do not need"
    verb(verbs, "defrag", text, Later("admin.maintenance.defrag"), _ALL, CLIENT, mixed=True)
    move = verb(
        verbs,
        "move-leader",
        "let another member lead",
        Later("admin.maintenance.move_leader"),
        CLIENT,
        mixed=True,
    )
    move.add_argument("member", metavar="MEMBER", help="its name, or its id in hexadecimal")
    actions = group(verbs, "alarm", "list or clear alarms", "List or clear alarms.")
    text = "list the alarms that are raised"
    verb(actions, "list", text, Later("admin.maintenance.alarm_list"), CLIENT, mixed=True)
    verb(actions, "disarm", "clear all alarms", Later("admin.maintenance.alarm_disarm"), CLIENT, mixed=True)


def _add_auth(verbs: Any) -> None:
    from raftkv.cli.admin.auth_parser import add_auth_verbs

    add_auth_verbs(verbs)


def _add_snapshot(verbs: Any) -> None:
    text = "Back up a cluster, and make a new one from a backup."
    actions = group(verbs, "snapshot", "save, check and restore backups", text)
    file = parent("file", metavar="FILE", help="the backup")
    text = "write a backup to a new file"
    save = verb(actions, "save", text, Later("admin.snapshot.save"), file, CLIENT, mixed=True)
    text = "read the data directory of a stopped member instead of calling a running one"
    save.add_argument("--data-dir", metavar="DIR", help=text)
    text = "verify a backup and say what it holds"
    verb(actions, "status", text, Later("admin.snapshot.status"), file, CLIENT, mixed=True)
    text = "make the data folder of one member of a new cluster"
    restore = verb(actions, "restore", text, Later("admin.snapshot.restore_member"), file, JSON, mixed=True)
    _add_restore_flags(restore)


def _add_restore_flags(restore: argparse.ArgumentParser) -> None:
    from raftkv.cli.admin.flags import FLAGS

    names = ("name", "data-dir", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls")
    for flag in FLAGS:
        if flag.name in names:
            text = f"{flag.help} (default: {flag.default})"
            restore.add_argument(f"--{flag.name}", dest=flag.field, metavar="VALUE", default=None, help=text)
    bump = "revisions to add, so that clients notice that some were lost; needs --mark-compacted"
    restore.add_argument("--bump-revision", type=int, default=0, metavar="N", help=bump)
    compacted = "forbid reads of revisions before the restored one; needs --bump-revision"
    restore.add_argument("--mark-compacted", action="store_true", help=compacted)
    skip = "take a file without a SHA-256 at its end: one copied from a member's folder"
    restore.add_argument("--skip-hash-check", action="store_true", help=skip)


def _add_checks(verbs: Any) -> None:
    text = "Write for a while to see whether a cluster is up to it. Everything written is deleted again."
    checks = group(verbs, "check", "see whether a cluster is up to a load", text)
    text = "write at a steady rate and see whether the cluster keeps up"
    perf = verb(checks, "perf", text, Later("admin.check.perf"), CLIENT, mixed=True)
    perf.add_argument("--time", default="60s", metavar="T", help="for how long (default: 60s)")
    text = "write many keys and see how much memory they take"
    scale = verb(checks, "datascale", text, Later("admin.check.data_scale"), CLIENT, mixed=True)
    scale.add_argument("--keys", type=positive, metavar="N", help="how many, in place of the load's number")
    for parser, name, loads in (
        (perf, "perf", "150, 1000, 8000 or 15000 writes a second"),
        (scale, "datascale", "10,000, 100,000, 1 or 3 million keys"),
    ):
        text = f"s, m, l or xl: {loads} (default: s)"
        parser.add_argument("--load", choices=("s", "m", "l", "xl"), default="s", help=text)
        prefix = f"/raftkv-check-{name}/"
        text = f"what the keys begin with (default: {prefix})"
        parser.add_argument("--prefix", default=prefix, metavar="P", help=text)
        parser.add_argument("--auto-compact", action="store_true", help="compact history afterwards")
        parser.add_argument("--auto-defrag", action="store_true", help="defragment the members afterwards")


_ALONE = {
    "lease": _add_leases,
    "member": _add_members,
    "endpoint": _add_endpoint,
    "check": _add_checks,
    **dict.fromkeys(("compaction", "defrag", "move-leader", "alarm"), _add_space),
    **dict.fromkeys(("auth", "user", "role"), _add_auth),
}
