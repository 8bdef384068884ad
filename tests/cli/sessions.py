"""Command sessions in etcdctl's syntax, to be run by both etcdctl and raftkv.

Each session starts from an empty store. A line is one command, and the text after ``<`` is its stdin. ``@3``
is the session's third revision, ``LEASE`` the last lease granted, and ``NEW`` the last member added.
"""

import re
import shlex
from collections.abc import Mapping
from typing import NamedTuple

SESSIONS: dict[str, str] = {
    "put": """
        put foo bar
        put foo bar1 --prev-kv
        put foo --ignore-value --prev-kv
        put foo < bar from stdin
        get foo
        put foo1 -- -bar
        get foo1
        lease grant 1000
        put foo1 leased --lease=LEASE
        put foo1 again --ignore-lease
        lease timetolive LEASE --keys
        put --lease=1234 foo1 bar1
        put missing --ignore-value
    """,
    "get": """
        put foo bar
        put foo1 bar1
        put foo2 bar2
        put foo3 bar3
        put foo1 newer
        get foo
        get foo1 foo3
        get foo --prefix
        get --prefix --limit=2 foo
        get --from-key foo1
        get --prefix --keys-only foo
        get --prefix --print-value-only foo
        get --prefix --order=DESCEND foo
        get --prefix --order=ASCEND --sort-by=MODIFY foo
        get --prefix --sort-by=VERSION --order=DESCEND --limit=1 foo
        get --rev=@2 --prefix foo
        get foo1 --rev=@3
        get foo --hex
        get --consistency=s foo
        get --prefix ''
        get --rev=1 foo
        get zoo --prefix
        get foo
        get foo -w fields
        get --prefix --count-only foo -w fields
        get --prefix --count-only foo
        get --prefix --keys-only foo -w fields
    """,
    "del": """
        put foo bar
        del foo
        put key val
        del --prev-kv key
        put a 123
        put b 456
        put z 789
        del --from-key a
        put zoo val
        put zoo1 val1
        put zoo2 val2
        del --prefix --prev-kv zoo
        put a 1
        put b 2
        del a b
        del nothing
        get --from-key ''
    """,
    "txn": r"""
        txn < mod("key1") > "0"\n\nput key1 "new"\n\nput key1 "created"\nput key2 "some extra key"\n\n
        get --prefix key
        txn < mod("key1") > "0"\n\nput key1 "new"\n\nput key1 "created"\nput key2 "some extra key"\n\n
        get --prefix key
        txn < value("key1") = "new"\nversion("key2") < "5"\n\nget key1\ndel key2 --prev-kv\n\nget key\n\n
        txn -i < create("key1") != "0"\n\nput key1 "a\\tb"\nget key1\n\nget key2\n\n
        get key1
        txn < \n\n\n
    """,
    "compaction": """
        put foo bar
        put foo bar1
        compaction @1
        get foo --rev=@1
        compaction @2 --physical
        get foo --rev=@1
        compaction @1
        compaction 1000000
        get foo --rev=1000000
    """,
    "lease": """
        lease grant 60
        put lease-key val --lease=LEASE
        lease timetolive LEASE
        lease timetolive LEASE --keys
        lease keep-alive --once LEASE
        lease list
        lease revoke LEASE
        lease list
        get lease-key
        lease timetolive LEASE
        lease revoke LEASE
    """,
    "cluster": """
        member list
        endpoint health
        endpoint status
        alarm list
        alarm disarm
        defrag
        endpoint status --cluster
        lock mutex echo hello
        lock mutex -- sh -c 'exit 0'
    """,
    "users": """
        role add reader
        role grant-permission reader read foo
        role grant-permission reader readwrite --prefix foo/
        role grant-permission reader write foo --from-key
        role grant-permission reader read a b
        role get reader
        user add alice:secret
        user grant-role alice reader
        user get alice
        user get alice --detail
        user add root:root
        auth enable
        role list --user=root:root
        user list --user=alice:secret
        auth disable --user=root:root
        role revoke-permission reader foo
        role revoke-permission reader foo --from-key
        role revoke-permission reader a b
        user revoke-role alice reader
        user delete alice
        user delete root
        role delete reader
        role delete root
    """,
    "usage": """
        get
        put
        get foo --prefix --from-key
        get a b --prefix
        lease revoke xyz
        nothing
    """,
}
"""The sessions follow the examples in etcdctl's documentation."""

MADE = {
    "lease grant": ("LEASE", re.compile(r'^lease (\w+) granted|"(?:ID|id)" ?: ?(\d+)')),
    "member add": ("NEW", re.compile(r'^Member +(\w+) added|"member":{"ID":(\d+)')),
}
"""Commands that return a server-chosen ID: its placeholder, and a pattern that finds it in the output.

The ID is hexadecimal in the simple format, and decimal in the JSON and fields formats.
"""


class Command(NamedTuple):
    """One line's arguments, with placeholders replaced, and its stdin."""

    words: list[str]
    stdin: bytes


def lines_of(session: str) -> list[str]:
    """Return the lines of a session."""
    return [line.strip() for line in session.strip().splitlines()]


class Session:
    """State of one program's run of a session. ``base`` is the revision at its start.

    ``names`` maps each value that differs between runs to its placeholder.
    """

    def __init__(self, base: int, names: Mapping[str, str] | None = None) -> None:
        self._base = base
        self._names = dict(names or {})

    def command(self, line: str) -> Command:
        """Parse a line and replace its placeholders."""
        line = re.sub(r"@(\d+)", lambda found: str(self._base + int(found[1])), line)
        for value, mark in self._names.items():
            line = re.sub(rf"\b{mark}\b", value, line)
        words, _, text = line.partition(" < ")
        return Command(shlex.split(words), text.encode().decode("unicode_escape").encode())

    def learn(self, line: str, output: str) -> None:
        """Remember the ID of a lease or member that the line created."""
        mark, pattern = MADE.get(" ".join(line.split()[:2]), ("", re.compile("")))
        if mark and (found := pattern.search(output)):
            number = int(found[1], 16) if found[1] else int(found[2])
            self._names = {value: name for value, name in self._names.items() if name != mark}
            self._names |= {f"{number:016x}": mark, f"{number:x}": mark, str(number): mark}

    def normal(self, text: str) -> str:
        """Return the output with everything that varies between runs replaced by placeholders."""
        for value, mark in self._names.items():
            text = text.replace(value, mark)
        text = re.sub(r"remaining\(\d+s\)", "remaining(Ns)", text)
        text = re.sub(r"took = \S+", "took = T", text)
        text = re.sub(r"[\d.]+ [kM]?B, (\w+, \w+), \d+, \d+, \d+", r"SIZE, \1, TERM, INDEX, INDEX", text)
        revision = re.compile(r'(compacted revision |"\w*Revision" : )(\d+)')
        return revision.sub(lambda found: f"{found[1]}@{int(found[2]) - self._base}", text)
