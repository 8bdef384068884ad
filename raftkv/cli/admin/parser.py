"""Arguments of the subcommands that administer a cluster, and that run or inspect one member."""

from argparse import ArgumentParser
from functools import partial
from typing import Any

from raftkv.cli.args import (
    DATA,
    JSON,
    MEMBER_NAME,
    PASSWORD,
    USER,
    client_subcommand,
    nested,
    parent,
    positive,
    subcommand,
    true_or_false,
)
from raftkv.cli.kv.arguments import CONSISTENCY_LEVELS, add_range_arguments
lazy from raftkv.cli.admin import (
    auth,
    certs,
    check,
    endpoint,
    maintenance,
    members,
    restore,
    serve,
    snapshot,
    wal,
)
lazy from raftkv.cli.admin.etcd_flags import add_other_flags
lazy from raftkv.cli.admin.flags import FLAGS, add_flags
lazy from raftkv.cli.cluster import members as local_members

_MEMBER = parent("member", metavar="MEMBER", help="member name or hexadecimal ID")
_CLUSTER = parent("--cluster", action="store_true", help="use all members' endpoints, not only those given")
_ROLE = parent("role", metavar="ROLE", help="role name")


# ---------------------------------------------------------------- members and maintenance


def _add_member(subparsers: Any) -> None:
    group = nested(subparsers, "member", "list and change the members of a running cluster")
    urls = parent(
        "--peer-urls", action="append", required=True, metavar="URL,...", help="the member's peer URLs"
    )
    parser = client_subcommand(group, "list", "list the members", lambda: members.list_members)
    text = "read one member's local list, which works without a leader but may be stale"
    parser.add_argument("--serializable", action="store_true", help=text)
    text = "l: linearizable; s: same as --serializable (default: l)"
    parser.add_argument("--consistency", choices=CONSISTENCY_LEVELS, default="l", metavar="LEVEL", help=text)
    text = "add a member, and print the settings to start it with"
    parser = client_subcommand(group, "add", text, lambda: members.add, urls)
    parser.add_argument("name", metavar="NAME", help="name of the new member")
    parser.add_argument(
        "--learner", action="store_true", help="add a learner, which replicates but does not vote"
    )
    client_subcommand(group, "remove", "remove a member permanently", lambda: members.remove, _MEMBER)
    text = "change a member's peer URLs"
    client_subcommand(group, "update", text, lambda: members.update, _MEMBER, urls)
    text = "promote a learner to a voter"
    client_subcommand(group, "promote", text, lambda: members.promote, _MEMBER)


def _add_endpoint(subparsers: Any) -> None:
    group = nested(subparsers, "endpoint", "query each endpoint separately")
    text = "check that each endpoint serves linearizable reads and has no alarm"
    client_subcommand(group, "health", text, lambda: endpoint.health, _CLUSTER)
    text = "print each endpoint's version, size, leadership and Raft indexes"
    client_subcommand(group, "status", text, lambda: endpoint.status, _CLUSTER)
    text = "print a hash of each endpoint's keys and their history"
    parser = client_subcommand(group, "hashkv", text, lambda: endpoint.hash_kv, _CLUSTER)
    parser.add_argument(
        "--rev", type=int, default=0, metavar="N", help="hash up to revision N (default: all)"
    )


def _add_move_leader(subparsers: Any) -> None:
    text = "transfer leadership to another member"
    client_subcommand(subparsers, "move-leader", text, lambda: maintenance.move_leader, _MEMBER)


def _add_compaction(subparsers: Any) -> None:
    text = "discard the history before a revision"
    add = client_subcommand(subparsers, "compaction", text, lambda: maintenance.compaction).add_argument
    add("revision", metavar="REVISION", type=int, help="the oldest revision to keep")
    add("--physical", action="store_true", help="wait until the member has removed the old revisions")


def _add_defrag(subparsers: Any) -> None:
    text = "make members release unused storage space"
    client_subcommand(subparsers, "defrag", text, lambda: maintenance.defrag, _CLUSTER)


def _add_alarm(subparsers: Any) -> None:
    group = nested(subparsers, "alarm", "list or disarm alarms")
    client_subcommand(group, "list", "list the active alarms", lambda: maintenance.alarm_list)
    client_subcommand(group, "disarm", "disarm all alarms", lambda: maintenance.alarm_disarm)


def _add_snapshot(subparsers: Any) -> None:
    group = nested(subparsers, "snapshot", "save, verify and restore backups")
    file = parent("file", metavar="FILE", help="the backup file")
    text = "save a backup to a new file"
    parser = client_subcommand(group, "save", text, lambda: snapshot.save, file)
    text = "read the data directory of a stopped member instead of calling a running one"
    parser.add_argument("--data-dir", metavar="DIR", help=text)
    text = "format of the file (default: that of the server); restore and status read both"
    parser.add_argument("--format", choices=("raftkv", "etcd"), help=text)
    text = "verify a backup, and print its hash, revision, key count and size"
    client_subcommand(group, "status", text, lambda: snapshot.status, file)
    text = "create the data directory for one member of a new cluster from a backup"
    parser = subcommand(group, "restore", text, lambda: restore.restore_member, file, JSON, intermixed=True)
    _add_restore_arguments(parser)
    text = "make a member of the local cluster take a Raft snapshot now"
    parents = (MEMBER_NAME, USER, PASSWORD, DATA, JSON)
    subcommand(group, "take", text, lambda: partial(local_members.run, "take_snapshot"), *parents)


def _add_restore_arguments(parser: ArgumentParser) -> None:
    add = parser.add_argument
    names = ("name", "data-dir", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls")
    for flag in FLAGS:
        if flag.name in names:
            text = f"{flag.help} (default: {flag.default})"
            add(f"--{flag.name}", dest=flag.field, metavar=flag.metavar, default=None, help=text)
    text = "raise the revision by N, so that clients never see it go backwards; needs --mark-compacted"
    add("--bump-revision", type=int, default=0, metavar="N", help=text)
    text = "mark all earlier revisions as compacted; needs --bump-revision"
    add("--mark-compacted", action="store_true", help=text)
    text = "accept a file without a trailing SHA-256, such as a snapshot copied from a data directory"
    add("--skip-hash-check", action="store_true", help=text)


def _add_check(subparsers: Any) -> None:
    group = nested(subparsers, "check", "load-test a cluster", "The keys written are deleted afterwards.")
    text = "write at a fixed rate and check that the cluster keeps up"
    perf = client_subcommand(group, "perf", text, lambda: check.perf)
    perf.add_argument("--time", default="60s", metavar="DURATION", help="how long to write (default: 60s)")
    text = "write many keys and measure the memory that they use"
    scale = client_subcommand(group, "datascale", text, lambda: check.data_scale)
    scale.add_argument("--keys", type=positive, metavar="N", help="number of keys, overriding that of --load")
    for add, name, loads in (
        (perf.add_argument, "perf", "150, 1000, 8000 or 15000 writes per second"),
        (scale.add_argument, "datascale", "10,000, 100,000, 1 million or 3 million keys"),
    ):
        add("--load", choices=("s", "m", "l", "xl"), default="s", help=f"load size: {loads} (default: s)")
        prefix = f"/raftkv-check-{name}/"
        add("--prefix", default=prefix, metavar="PREFIX", help=f"prefix of the keys (default: {prefix})")
        add("--auto-compact", action="store_true", help="compact the history afterwards")
        add("--auto-defrag", action="store_true", help="defragment the members afterwards")


# ---------------------------------------------------------------- access control


def _add_auth(subparsers: Any) -> None:
    group = nested(subparsers, "auth", "enable or disable authentication")
    client_subcommand(group, "enable", "enable authentication; the user root must exist", lambda: auth.enable)
    client_subcommand(group, "disable", "disable authentication", lambda: auth.disable)
    client_subcommand(group, "status", "print whether authentication is enabled", lambda: auth.status)


def _add_user(subparsers: Any) -> None:
    group = nested(subparsers, "user", "manage users and their roles")
    name = parent("name", metavar="NAME", help="user name")
    add = client_subcommand(group, "add", "add a user", lambda: auth.add_user)
    text = "user name; a password given here is visible in ps, and an omitted one is prompted for"
    add.add_argument("name", metavar="NAME[:PASSWORD]", help=text)
    text = "create a user that can authenticate only with a client certificate"
    add.add_argument("--no-password", action="store_true", help=text)
    text = "the new user's password, which is visible in ps; NAME may then contain a colon"
    add.add_argument("--new-user-password", metavar="PASSWORD", help=text)
    client_subcommand(group, "delete", "delete a user", lambda: auth.delete_user, name)
    get = client_subcommand(group, "get", "print a user's roles", lambda: auth.get_user, name)
    get.add_argument("--detail", action="store_true", help="also print the permissions of each role")
    client_subcommand(group, "list", "list all users", lambda: auth.list_users)
    text = "change a user's password"
    passwd = client_subcommand(group, "passwd", text, lambda: auth.change_password, name)
    for parser in (add, passwd):
        parser.add_argument(
            "--interactive",
            nargs="?",
            const="true",
            default="true",
            type=true_or_false,
            choices=("true", "false"),
            metavar="true|false",
            help="prompt for the password on a terminal; false: always read it from stdin (default: true)",
        )
    text = "grant a role to a user"
    client_subcommand(group, "grant-role", text, lambda: auth.grant_role, name, _ROLE)
    text = "revoke a role from a user"
    client_subcommand(group, "revoke-role", text, lambda: auth.revoke_role, name, _ROLE)


def _add_role(subparsers: Any) -> None:
    group = nested(subparsers, "role", "manage roles and their permissions")
    client_subcommand(group, "add", "add a role", lambda: auth.add_role, _ROLE)
    client_subcommand(group, "delete", "delete a role", lambda: auth.delete_role, _ROLE)
    client_subcommand(group, "get", "print a role's permissions", lambda: auth.get_role, _ROLE)
    client_subcommand(group, "list", "list all roles", lambda: auth.list_roles)
    text = "grant a role access to a key or a range of keys"
    grant = client_subcommand(group, "grant-permission", text, lambda: auth.grant_permission, _ROLE)
    kinds = ("read", "write", "readwrite")
    grant.add_argument(
        "permission", type=str.lower, choices=kinds, metavar="|".join(kinds), help="type of access"
    )
    add_range_arguments(grant)
    text = "revoke a role's access to a key or range, given exactly as it was granted"
    revoke = client_subcommand(group, "revoke-permission", text, lambda: auth.revoke_permission, _ROLE)
    add_range_arguments(revoke)


# ---------------------------------------------------------------- one member


def _add_serve(subparsers: Any) -> None:
    text = "run one member in the foreground"
    parser = subcommand(subparsers, "serve", text, lambda: serve.run, single_dash=True)
    add_flags(parser)
    add_other_flags(parser)


def _add_certs(subparsers: Any) -> None:
    text = "generate CA, member and client certificates for a test cluster or a class"
    add = subcommand(subparsers, "certs", text, lambda: certs.run, JSON).add_argument
    add("directory", nargs="?", default="certs", metavar="DIR", help="output directory (default: certs)")
    text = "host names and IP addresses of the members' machines, in addition to this one"
    add("--host", action="append", metavar="HOST,...", help=text)
    text = "user to issue a client certificate for; may be repeated (default: root)"
    add("--client", action="append", metavar="NAME", help=text)
    add("--days", type=positive, default=365, metavar="N", help="validity in days (default: 365)")
    text = "reissue the certificates of the members and of each --client, keeping the CAs and private keys"
    add("--renew", action="store_true", help=text)


def _add_wal(subparsers: Any) -> None:
    group = nested(subparsers, "wal", "inspect a member's write-ahead log", "Nothing is modified.")
    text = "the member's data directory, its member/wal, or a name such as n1 in the local cluster"
    directory = parent("directory", metavar="DIR", help=text)
    dump = subcommand(
        group, "dump", "print every record", lambda: partial(wal.run, "dump"), directory, DATA, JSON
    )
    dump.add_argument("--limit", type=int, metavar="N", help="print only the last N records")
    text = "verify the log and its snapshots; exit with 1 if acknowledged data is corrupt"
    subcommand(group, "verify", text, lambda: partial(wal.run, "verify"), directory, DATA, JSON)


BUILDERS = {
    "member": _add_member,
    "endpoint": _add_endpoint,
    "move-leader": _add_move_leader,
    "compaction": _add_compaction,
    "defrag": _add_defrag,
    "alarm": _add_alarm,
    "snapshot": _add_snapshot,
    "check": _add_check,
    "auth": _add_auth,
    "user": _add_user,
    "role": _add_role,
    "serve": _add_serve,
    "certs": _add_certs,
    "wal": _add_wal,
}
"""The function that adds each subcommand, so that a command line builds only the parser it needs."""
