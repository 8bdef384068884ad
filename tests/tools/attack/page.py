"""Generates ``docs/reports/attacks.md`` from the results of attacks."""

import re
from pathlib import Path
from typing import Final

from tests.tools.attack.measure import Result

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs/reports/attacks.md"
LEAST_SHARE: Final = 0.4

ATTACKS: Final = {
    "slowloris": "2,000 connections, each with a request that goes on by a byte a second",
    "silent": "2,000 connections that send one byte, and nothing more",
    "connects": "connections that are opened and reset",
    "body": "bodies of 1 GB in pieces of 64 KiB, with a length and without",
    "gzip": "gRPC messages that gzip makes a thousand times as large: 2 MB, and 64 MB",
    "hpack": "a header of 4 KB, and then a head that names it 16,000 times",
    "json": "JSON of 900 to 60,000 levels, ended and not",
    "hashes": "19,000 names in JSON, or 128 keys in a txn, that a hash without a secret takes for one",
    "txns": "txns with 3,600 operations, or that write a key and count all of them 127 times",
    "watches": "watches of all keys on one stream, as many as the member takes",
    "watching": "100,000 such watches are there already, and others take their place",
    "ranges": "reads of 200,000 keys, 100 MB: their pairs, sorted by value, and counted",
}
"""Attack name -> its description in the report."""

HEAD = """\
# Under attack

Written by `python -m tests.tools.attack --write`.

Each attack has three members of its own, on one machine, with the default limits. It goes against the leader,
and its process is held to half a core. Beside it 16 honest clients write and read at the same member, each
with a new connection for every 100 calls. What they keep is compared with what they get beside a process that
uses as much processor time for nothing, in turns of some seconds each.

What is wanted: the leader stays, honest clients keep at least 40 % and see no errors, and no member takes
more memory than it had before and what [clients can make it hold](limits.md).

Some seconds on a machine that has other work too say little: shares then differ much between runs.

| attack | what is sent | sent a second | of a core | leader | MiB, at most | kept | errors | seconds |
|---|---|---|---|---|---|---|---|---|
"""

_ROW = re.compile(r"^\| `(\w+)` \| [^|]* \| (.*) \|$", re.MULTILINE)


def missed(result: Result) -> list[str]:
    """Return a line for each missed goal."""
    found = []
    if not result.leader_stayed:
        found.append("MISSED: the leader changed")
    if result.memory > result.bound:
        found.append("MISSED: a member exceeded its memory bound")
    if result.share < LEAST_SHARE:
        found.append("MISSED: honest clients lost too much throughput")
    if result.errors:
        found.append(f"MISSED: honest clients saw errors: {told(result.errors)}")
    return found


def told(errors: dict[str, int]) -> str:
    """Format errors with their counts."""
    return ", ".join(f"{count} x {text}" for text, count in errors.items()) or "none"


def cells(result: Result) -> str:
    """Format a result as table cells."""
    leader = "stayed" if result.leader_stayed else "**changed**"
    share = f"{result.share:.0%}"
    return " | ".join(
        (
            f"{result.rate:,.0f}",
            f"{result.core:.2f}",
            leader,
            f"{result.memory} of {result.bound}",
            share if result.share >= LEAST_SHARE else f"**{share}**",
            told(result.errors),
            f"{result.seconds:.0f}",
        )
    )


def write_page(result: Result) -> None:
    """Replace the attack's row in the page."""
    rows = rows_of(PAGE.read_text(encoding="utf-8")) if PAGE.exists() else {}
    PAGE.write_text(page({**rows, result.attack: cells(result)}), encoding="utf-8")


def rows_of(text: str) -> dict[str, str]:
    """Return the figures of the table by the names of the attacks."""
    return dict(_ROW.findall(text))


def page(rows: dict[str, str]) -> str:
    """Return the whole page."""
    return HEAD + "".join(
        f"| `{name}` | {what} | {rows[name]} |\n" for name, what in ATTACKS.items() if name in rows
    )
