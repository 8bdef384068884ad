"""Which commands of etcdctl do the same: ``python -m tests.differential.commands --write`` makes the page.

It follows from the sessions and the list of what differs, which ``test_etcdctl.py`` holds true. Without
``--write`` the command tells whether the page is current.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

from tests.cli.sessions import lines_of
from tests.differential.cases.etcdctl import DIFFERENT, LONG, NEWER, SESSIONS

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "compatibility.md"

GROUPS = ("alarm", "auth", "check", "downgrade", "endpoint", "lease", "member", "role", "snapshot", "user")
"""Commands that have others below them."""

PREFACE = """\
# etcdctl

Real `etcdctl`s, 3.5.1 and Debian's 3.4, are run against three members of raftkv and of etcd 3.5.1. What they
print, errors too, and their exit codes are compared; ids, URLs, times, sizes and Raft's numbers may differ.
`make-mirror` copies from etcd to raftkv and back.

This page is made by `python -m tests.differential.commands --write` from the sessions that
`tests/differential/test_etcdctl.py` runs.

| command | 3.5.1 | 3.4 | note |
|---|---|---|---|
"""


def command_of(line: str) -> str:
    """Return the command that a line runs."""
    words = line.split()
    return " ".join(words[: 2 if words[0] in GROUPS else 1])


def rows() -> Iterator[str]:
    """Yield the rows of the table."""
    lines = [line for session in (*SESSIONS.values(), *LONG.values()) for line in lines_of(session)]
    commands = {command_of(line) for line in lines if line[0].isalpha()} | {"make-mirror"}
    for command in sorted(commands - {"nothing"}):
        reason = "; ".join({why: None for line, why in DIFFERENT.items() if command_of(line) == command})
        found = "differs" if reason else "same"
        yield f"| `{command}` | {found} | {'no such command' if command in NEWER else found} | {reason} |"


def page() -> str:
    """Return the whole page."""
    return PREFACE + "".join(f"{row}\n" for row in rows())


def main(arguments: list[str]) -> int:
    """Write the page, or tell whether it is current."""
    if arguments == ["--write"]:
        PAGE.write_text(page(), encoding="utf-8")
        return 0
    current = PAGE.exists() and PAGE.read_text(encoding="utf-8") == page()
    sys.stdout.write(f"{PAGE.name} is {'current' if current else 'out of date'}\n")
    return 0 if current else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
