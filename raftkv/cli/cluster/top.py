"""``raftkv top``: a full-screen view of the local cluster, refreshed every second."""

import argparse
import time
from collections.abc import Sequence
from typing import NamedTuple

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from raftkv.cli.cluster.lifecycle import clients_of
from raftkv.cli.cluster.logs import Line, by_time, lines_of
from raftkv.cli.cluster.view import ClusterStatus, role_text
from raftkv.cli.connection import cluster_directory, refuse_other_endpoints
from raftkv.cli.encoding import escape_controls
from raftkv.cli.exits import Exit
from raftkv.cli.output import format_duration, format_size
from raftkv.errors import ConfigError
from raftkv.lab.cluster import LocalCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.fault_text import in_one_line
from raftkv.lab.cluster.launcher import tail
from raftkv.platform.console import key_presses

REFRESH_SECONDS = 1.0
LOG_LINES = 8
"""Number of recent log lines shown, over all members."""

HEADER = ("NAME", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "KEYS", "SIZE", "SEES", "UP", "HEALTH")


class Sample(NamedTuple):
    """The store's revision at a ``time.monotonic`` instant. Two samples give the write rate."""

    at: float
    revision: int


def run(arguments: argparse.Namespace) -> int:
    """Refresh the view until q or Ctrl-C is pressed."""
    refuse_other_endpoints(arguments)
    console = Console()
    if not console.is_terminal:
        raise ConfigError(f"top needs a terminal; without one, use: {command_hint('status --watch')}")
    root = cluster_directory(arguments)
    clients = clients_of(arguments)
    last: Sample | None = None
    with key_presses() as read_keys, Live(console=console, screen=True, auto_refresh=False) as live:
        while True:
            begin = time.monotonic()
            cluster = LocalCluster.open(root, clients=clients)  # the membership may have changed
            status = ClusterStatus(cluster, with_connectivity=True)
            now = _sample(status)
            live.update(draw(status, _rate(last, now), _recent_log_lines(cluster)), refresh=True)
            last = now
            typed = read_keys(max(0.0, REFRESH_SECONDS - (time.monotonic() - begin)))
            if typed is None or b"q" in typed.lower():
                return Exit.OK


def draw(status: ClusterStatus, writes: float | None, events: Sequence[Line]) -> RenderableType:
    """Render one frame. ``writes`` is in revisions per second, and is None for the first frame."""
    view, sight = status.view, status.sight
    assert sight is not None, "connectivity was requested"
    title = Text.assemble(
        ("raftkv  ", "bold"),
        f"leader: {view.leader}" if view.leader else ("no leader", "bold red"),
        f"  revision {max(member.revision for member in sight.members.values())}",
        f"  writes {writes:.0f}/s" if writes is not None else "",
        ("  q: quit", "dim"),
    )
    faults = [Text(f"faults: {in_one_line(sight.faults)}", "yellow")] if sight.faults else []
    lines = [
        Text(escape_controls(line.text), _style(line.text), no_wrap=True, overflow="ellipsis")
        for line in events
    ]
    return Group(title, Text(), _table(status), *faults, Text(), *lines)


def _table(status: ClusterStatus) -> Table:
    assert status.sight is not None, "connectivity was requested"
    table = Table(*HEADER, box=None, pad_edge=False, header_style="dim")
    for member, process in zip(status.view.members, status.processes, strict=True):
        seen = status.sight.members[member.name]
        known = bool(member.member_id)
        lag = status.view.lag(member)
        cells = [
            member.name,
            role_text(member),
            *(str(number) if known else "-" for number in (member.term, member.commit, member.applied)),
            "-" if lag is None else str(lag),
            str(seen.keys) if known else "-",
            format_size(seen.size) if known else "-",
            " ".join(seen.sees or ()) or "-",
            format_duration(process.uptime),
            status.health(member),
        ]
        style = "red" if member.reason else "bold" if member.name == status.view.leader else ""
        table.add_row(*map(Text, cells), style=style)  # Text, so that rich does not parse a reason as markup
    return table


def _style(text: str) -> str:
    level = text.split(maxsplit=2)[1:2]
    return {"warning": "yellow", "error": "red"}.get(level[0], "dim") if level else "dim"


def _recent_log_lines(cluster: LocalCluster) -> list[Line]:
    """Return the most recent log lines of all members, in time order."""
    lines = [
        line
        for member in cluster.layout.members
        for line in lines_of(member.name, tail(cluster.layout.log(member), LOG_LINES).lines)
    ]
    return by_time(lines)[-LOG_LINES:]


def _sample(status: ClusterStatus) -> Sample:
    assert status.sight is not None, "connectivity was requested"
    return Sample(time.monotonic(), max(member.revision for member in status.sight.members.values()))


def _rate(last: Sample | None, now: Sample) -> float | None:
    if last is None or now.at <= last.at:
        return None
    return max(0.0, (now.revision - last.revision) / (now.at - last.at))
