"""etcdctl sessions against three members, in addition to those of ``tests/cli/sessions.py``.

``ID1``, ``URL1`` and ``PEER1`` stand for the id and URLs of the member with the lowest id. It is leader when
a session starts, and is the endpoint unless a line has ``--endpoints``. ``^C 3`` after a command interrupts
it once it has printed three lines. Lines in parentheses are actions of the test.
"""

from tests.cli.sessions import SESSIONS as DOCUMENTED

ALL = "--endpoints=URL1,URL2,URL3"
RAISED = "(the alarm NOSPACE is raised)"
JOINED = "(the new member starts)"
CONNECTED = "(the members have been connected for five seconds)"
"""No member may be added before this."""

GUARD = r"""< mod("foo") > "0"\n\nput foo new --prev-kv\nget foo\ndel foo\n\nget foo\n\n"""

OWN = {
    "formats": rf"""
        put foo bar -w json
        put foo bar1 -w json --prev-kv
        put foo bar2 -w fields --prev-kv
        put foo bar3 -w protobuf --prev-kv
        put foo bar4 -w table
        get foo -w json
        get foo -w protobuf
        get foo -w table
        get foo -w nothing
        get --prefix fo -w json --keys-only
        get --prefix zoo -w json
        txn -w json {GUARD}
        txn -w json {GUARD}
        put foo bar
        txn -w fields {GUARD}
        put foo bar
        txn -w protobuf {GUARD}
        put foo bar
        txn -w table {GUARD}
        put foo bar
        del foo -w json --prev-kv
        del foo -w fields --prev-kv
        del foo -w protobuf --prev-kv
        del foo -w table
        compaction @1 -w json
    """,
    "formats of leases": """
        lease grant 100 -w json
        lease timetolive LEASE --keys -w json
        lease keep-alive LEASE --once -w json
        lease list -w json
        lease revoke LEASE -w json
        lease timetolive LEASE -w json
        lease grant 100 -w fields
        put foo bar --lease=LEASE
        get foo -w json
        get foo -w fields
        lease timetolive LEASE --keys -w fields
        lease keep-alive LEASE --once -w fields
        lease list -w fields
        lease revoke LEASE -w fields
        lease grant 100 -w table
        lease keep-alive 1234
        lease keep-alive 1234 --once
    """,
    "watch": r"""
        put foo bar
        put foo baz
        del foo
        watch foo --rev=@1 ^C 9
        watch --prefix f --rev=@1 --prev-kv ^C 13
        watch foo foz --rev=@2 --prev-kv -w json ^C 1
        watch foo foz --rev=@2 -w fields ^C 18
        watch foo --rev=@1 -w protobuf ^C 3
        watch foo --rev=@1 -- echo heard ^C 12
        watch foo --rev=@1 -- sh -c 'echo $ETCD_WATCH_REVISION $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY' ^C 12
        watch -i ^C 9 < watch foo --rev=@1\n
        watch foo --rev=@1 --progress-notify ^C 9
        compaction @3
        watch foo --rev=@1
        watch foo --rev=@1 -w json
        watch
    """,
    "locks": """
        lock mutex ^C 2
        lock mutex --ttl=5 ^C 2
        lock mutex echo hello
        lock mutex -- sh -c 'echo $ETCD_LOCK_KEY $ETCD_LOCK_REV'
        lock mutex -- sh -c 'exit 3'
        lock
        elect captain alice ^C 2
        put captain/1 bob
        elect -l captain ^C 2
        elect captain
    """,
    "members": f"""
        member list
        member list -w json
        member list -w fields
        member list -w table
        member list -w protobuf
        member update ID2 --peer-urls=PEER2
        member update ID2
        member promote ID2
        member promote 1234
        member remove 1234
        member remove xyz
        {CONNECTED}
        member add new
        member add new --peer-urls=PEER1
        member add new --peer-urls=PEER4 --learner
        member list
        member promote NEW
        member add second --peer-urls=http://127.0.0.1:1 --learner
        {JOINED}
        put foo bar --endpoints=URL4
        endpoint status --endpoints=URL4
        member promote NEW
        member list
        endpoint health --cluster
        get foo --endpoints=URL4
        member remove NEW
        member list
        member add new --peer-urls=http://127.0.0.1:2 -w json
        member remove NEW -w json
    """,
    "endpoints": f"""
        put foo bar {ALL}
        get foo {ALL}
        endpoint health
        endpoint health {ALL}
        endpoint health --cluster
        endpoint health -w json
        endpoint health -w table
        endpoint health -w fields
        endpoint health --endpoints=http://127.0.0.1:1 --dial-timeout=100ms --command-timeout=100ms
        endpoint status
        endpoint status --cluster
        endpoint status --cluster -w json
        endpoint status -w table {ALL}
        endpoint status -w fields {ALL}
        endpoint status -w protobuf
        endpoint hashkv
        endpoint hashkv --cluster
        endpoint hashkv --cluster -w json
        endpoint hashkv --cluster -w table
        endpoint hashkv -w fields
        endpoint hashkv --rev=@1
        endpoint hashkv --rev=100000
        move-leader ID2
        endpoint status --cluster
        move-leader ID1
        move-leader ID1 {ALL}
        move-leader 1234 {ALL}
        move-leader
        endpoint status --cluster
    """,
    "maintenance": f"""
        defrag
        defrag --cluster
        defrag {ALL}
        alarm list
        {RAISED}
        alarm list
        alarm list -w json
        alarm list -w fields
        alarm list -w protobuf
        put foo bar
        get foo
        endpoint health
        endpoint status
        endpoint status -w json
        alarm disarm
        alarm disarm
        alarm list
        put foo bar
        snapshot save FOLDER/backup
        snapshot save FOLDER/backup {ALL}
        snapshot save
        snapshot status FOLDER/backup
        version
    """,
    "auth": r"""
        auth status
        role add reader
        role grant-permission reader read foo
        role grant-permission reader readwrite --prefix=true foo/
        role get reader
        role list
        user add alice:secret
        user add bob --no-password
        user grant-role alice reader
        user get alice
        user get alice --detail
        user list
        user passwd alice --interactive=false < other\n
        auth enable
        user add root:root
        auth enable
        auth status --user=root:root
        get foo
        get foo --user=root:root
        get foo --user=alice:other
        get foo --user=alice:secret
        get foo --user=nobody:secret
        get foo --user=bob:secret
        put foo bar --user=alice:other
        put foo/1 bar --user=alice:other
        get --prefix foo/ --user=alice:other -w json
        get --prefix foo --user=alice:other
        endpoint health --user=alice:other
        member list --user=alice:other
        user list --user=alice:other
        user get alice --user=alice:other
        auth disable --user=alice:other
        auth disable --user=root:root
        user revoke-role alice reader
        role revoke-permission reader foo
        user delete alice
        user delete bob
        user delete root
        role delete reader
        role delete root
    """,
    "check": """
        check datascale --load=nothing
        check perf --load=nothing
        make-mirror
        make-mirror URL1 --dest-prefix=a --no-dest-prefix
    """,
}

SESSIONS = {name: text for name, text in DOCUMENTED.items() if name not in ("cluster", "users")} | OWN

LONG: dict[str, str] = {"datascale": "check datascale --load=s", "perf": "check perf --load=s"}
"""Sessions that can take a minute."""

NEWER = ("auth status", "watch foo --rev=@1 --progress-notify")
"""Prefixes of the commands that etcdctl 3.4 does not support."""

DIFFERENT: dict[str, str] = {
    "snapshot status FOLDER/backup": "the two backups differ in hash, record count and size",
}
"""Command -> the reason why its output differs with raftkv."""
