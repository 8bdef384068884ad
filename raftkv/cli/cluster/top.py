"""``raftkv top``: a full-screen view of the local cluster, refreshed every second."""

import argparse
import os
import select
import sys
import termios
import time
import tty
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from raftkv.cli.cluster.lifecycle import clients_of, root_of
from raftkv.cli.cluster.logs import Line, by_time, lines_of
from raftkv.cli.cluster.view import Picture, health
from raftkv.cli.exits import Exit
from raftkv.cli.output import duration, size
from raftkv.errors import ConfigError
from raftkv.lab.cluster import LocalCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.launcher import tail

SECONDS = 1.0
EVENTS = 8
"""Number of recent log lines shown, over all members."""

HEADER = ("NAME", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "KEYS", "SIZE", "SEES", "UP", "HEALTH")


class Moment(NamedTuple):
    """The store's revision at a ``time.monotonic`` instant. Two samples give the write rate."""

    at: float
    revision: int


def run(arguments: argparse.Namespace) -> int:
    """Refresh the view until q or Ctrl-C is pressed."""
    console = Console()
    if not console.is_terminal:
        raise ConfigError(f"top needs a terminal; without one, use: {command_hint('status --watch')}")
    root = root_of(arguments)
    clients = clients_of(arguments)
    last: Moment | None = None
    with _keys() as has_keys, Live(console=console, screen=True, auto_refresh=False) as live:
        while True:
            begin = time.monotonic()
            cluster = LocalCluster.open(root, clients=clients)  # the membership may have changed
            picture = Picture(cluster, with_sight=True)
            now = _moment(picture)
            live.update(draw(picture, _rate(last, now), _events(cluster)), refresh=True)
            last = now
            if _is_over(has_keys, SECONDS - (time.monotonic() - begin)):
                return Exit.OK


def draw(picture: Picture, writes: float | None, events: Sequence[Line]) -> RenderableType:
    """Render one frame. ``writes`` is in revisions per second, and is None for the first frame."""
    view, sight = picture.view, picture.sight
    assert sight is not None, "connectivity was requested"
    title = Text.assemble(
        ("raftkv  ", "bold"),
        f"leader: {view.leader}" if view.leader else ("no leader", "bold red"),
        f"  revision {max(member.revision for member in sight.members.values())}",
        f"  writes {writes:.0f}/s" if writes is not None else "",
        ("  q: quit", "dim"),
    )
    faults = [Text(f"faults: {'; '.join(sight.faults)}", "yellow")] if sight.faults else []
    lines = [Text(line.text, _style(line.text), no_wrap=True, overflow="ellipsis") for line in events]
    return Group(title, Text(), _table(picture), *faults, Text(), *lines)


def _table(picture: Picture) -> Table:
    assert picture.sight is not None, "connectivity was requested"
    table = Table(*HEADER, box=None, pad_edge=False, header_style="dim")
    for member, process in zip(picture.view.members, picture.processes, strict=True):
        seen = picture.sight.members[member.name]
        known = bool(member.member_id)
        lag = picture.view.lag(member)
        cells = [
            member.name,
            member.role,
            *(str(number) if known else "-" for number in (member.term, member.commit, member.applied)),
            "-" if lag is None else str(lag),
            str(seen.keys) if known else "-",
            size(seen.size) if known else "-",
            " ".join(seen.sees or ()) or "-",
            duration(process.uptime),
            health(member.reason, process),
        ]
        style = "red" if member.reason else "bold" if member.name == picture.view.leader else ""
        table.add_row(*map(Text, cells), style=style)  # Text, so that rich does not parse a reason as markup
    return table


def _style(text: str) -> str:
    level = text.split(maxsplit=2)[1:2]
    return {"warning": "yellow", "error": "red"}.get(level[0], "dim") if level else "dim"


def _events(cluster: LocalCluster) -> list[Line]:
    """Return the most recent log lines of all members, in time order."""
    lines = [
        line
        for member in cluster.layout.members
        for line in lines_of(member.name, tail(cluster.layout.log(member), EVENTS).lines)
    ]
    return by_time(lines)[-EVENTS:]


def _moment(picture: Picture) -> Moment:
    assert picture.sight is not None, "connectivity was requested"
    return Moment(time.monotonic(), max(member.revision for member in picture.sight.members.values()))


def _rate(last: Moment | None, now: Moment) -> float | None:
    if last is None or now.at <= last.at:
        return None
    return max(0.0, (now.revision - last.revision) / (now.at - last.at))


@contextmanager
def _keys() -> Iterator[bool]:
    """Read single key presses without echo inside the block. Yield whether stdin is a terminal."""
    if not sys.stdin.isatty():
        yield False
        return
    before = termios.tcgetattr(sys.stdin)
    tty.setcbreak(sys.stdin)
    try:
        yield True
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)


def _is_over(has_keys: bool, seconds: float) -> bool:  # noqa: FBT001 - selects how to wait
    """Wait up to ``seconds``, and return whether q was pressed."""
    if not has_keys:
        time.sleep(max(0.0, seconds))  # until the next frame
        return False
    ready, _, _ = select.select([sys.stdin], [], [], max(0.0, seconds))
    typed = os.read(sys.stdin.fileno(), 64) if ready else b" "
    return not typed or b"q" in typed.lower()
