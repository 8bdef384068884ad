"""Fault injection for the local cluster: ``partition``, ``slow``, ``drop``, ``heal``, ``clock``, ``disk``."""

import argparse

from raftkv.cli.cluster.lifecycle import open_cluster, report
from raftkv.cli.names import named_member, with_leader_named
from raftkv.cli.output import print_stderr
from raftkv.errors import ConfigError
from raftkv.lab.cluster import Layout, LocalCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.fault_client import ClusterFaults, Delivery
from raftkv.lab.cluster.fault_text import (
    cuts_between,
    describe_faults,
    in_one_line,
    parse_groups,
    parse_links,
)
from raftkv.lab.cluster.quorum import survey
from raftkv.lab.faults.spec import DiskFault
from raftkv.text.durations import parse_duration

DEFAULT_FSYNC_DELAY_MS = 200.0
"""Delay added to each fsync when ``disk NAME slow`` is given no time."""


def run(name: str, arguments: argparse.Namespace) -> int:
    """Run the subcommand ``name`` and return its exit code."""
    actions = {
        "partition": _partition,
        "slow": _slow,
        "drop": _drop,
        "heal": _heal,
        "clock": _clock,
        "disk": _disk,
    }
    cluster = open_cluster(arguments, changes=True)
    return actions[name](cluster, cluster.faults(), arguments)


def parse_milliseconds(text: str, option: str) -> float:
    """Parse ``200ms``, ``1s``, ``-3s`` or ``0`` into milliseconds. A bare number is seconds."""
    seconds = parse_duration(text, signed=True)
    if seconds is None:
        raise ConfigError(
            f"{option} {text}: use a duration such as 200ms, 3s or 10m, or 0 to clear the fault"
        )
    return round(seconds * 1000, 6)


def parse_fraction(text: str) -> float:
    """Parse ``10%`` or ``0.1`` into a fraction from 0 to 1. Raises ConfigError."""
    percent = text.endswith("%")
    try:
        share = float(text.removesuffix("%")) / (100 if percent else 1)
    except ValueError:
        share = -1.0
    if not 0 <= share <= 1:
        raise ConfigError(f"{text}: use a fraction such as 10% or 0.1, or 0 to clear the fault")
    return share


# ---------------------------------------------------------------- links


def _partition(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    names = _names(cluster)
    sides = parse_groups(with_leader_named(cluster, arguments.groups), names)
    leader = cluster.roles().leader
    delivery = faults.partition(cuts_between(sides, oneway=arguments.oneway))
    between = " | ".join(", ".join(side) for side in sides)
    named = {name for side in sides for name in side}
    rest = [name for name in names if name not in named]
    text = f"partitioned: {between}" + (" (only messages from the first group)" if arguments.oneway else "")
    text += f"; {', '.join(rest)} can still reach all members" if rest else ""
    code = _done(
        arguments,
        delivery,
        f"{text}; undo with: {command_hint('heal')}",
        sides=sides,
        oneway=arguments.oneway,
    )
    if leader and not arguments.json and not survey(cluster.layout).reaches_majority(leader):
        print_stderr(_step_down_note(cluster.layout, leader))
    return code


def _step_down_note(layout: Layout, leader: str) -> str:
    """Say how long a leader without a majority goes on. It counts its followers once per election timeout."""
    seconds = layout.election_seconds
    condition = ", if its core has CheckQuorum" if layout.core_of(layout.member(leader)) else ""
    note = (
        f"the leader, {leader}, has lost its majority, and steps down in {seconds:g} to {2 * seconds:g} s"
        f"{condition}. Until then it appends writes that it cannot commit: "
        f"{command_hint(f'put KEY VALUE --endpoints {leader}')}"
    )
    if "election-timeout" not in layout.settings:
        note += f"\nfor more time, stop the cluster, and then: {command_hint('up --election-timeout 5000')}"
    return note


def _slow(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    link = with_leader_named(cluster, arguments.link)
    links = parse_links(link, _names(cluster), oneway=arguments.oneway)
    delay = parse_milliseconds(arguments.time, "slow")
    delivery = faults.slow(links, delay)
    text = f"messages are delayed by {delay:g} ms; {_undo_hint('slow', link)}"
    text = f"{_format_links(links)}: {text if delay else 'messages are not delayed'}"
    return _done(arguments, delivery, text, links=sorted(links), delay_ms=delay)


def _drop(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    link = with_leader_named(cluster, arguments.link)
    links = parse_links(link, _names(cluster), oneway=arguments.oneway)
    share = parse_fraction(arguments.share)
    delivery = faults.drop(links, share)
    text = f"{share * 100:g}% of messages are dropped; {_undo_hint('drop', link)}"
    text = f"{_format_links(links)}: {text if share else 'no messages are dropped'}"
    return _done(arguments, delivery, text, links=sorted(links), drop=share)


def _format_links(links: set[tuple[str, str]]) -> str:
    return ", ".join(f"{source} to {target}" for source, target in sorted(links))


def _undo_hint(name: str, link: str) -> str:
    return f"undo with: {command_hint(f'{name} {link} 0')}"


def _heal(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    before = describe_faults(faults.look())
    delivery = faults.heal()
    text = f"healed: {in_one_line(before)}" if before else "there were no faults"
    paused = [process.name for process in cluster.processes() if process.paused]
    if paused:
        print_stderr(f"still paused: {', '.join(paused)}; resume with: {command_hint(f'resume {paused[0]}')}")
    return _done(arguments, delivery, text, healed=before)


def _names(cluster: LocalCluster) -> list[str]:
    return [member.name for member in cluster.layout.members]


def _done(arguments: argparse.Namespace, delivery: Delivery, text: str, **fields: object) -> int:
    if delivery.unreachable:
        print_stderr(
            f"{', '.join(delivery.unreachable)} did not answer: its faults are unchanged, or ended with "
            "its process; a partition still takes effect, because both ends of a link enforce it"
        )
    return report(arguments, text, **fields, unreachable=list(delivery.unreachable))


# ---------------------------------------------------------------- one member


def _clock(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    name = named_member(cluster, arguments.name).name
    offset = parse_milliseconds(arguments.offset, "clock")
    faults.clock(cluster.layout.member(name), offset)
    text = f"{name}'s wall clock is correct again"
    if offset:
        text = (
            f"{name}'s wall clock is {abs(offset) / 1000:g} s {'ahead' if offset > 0 else 'behind'}, as its "
            "log shows; elections, leases and timeouts use the monotonic clock and are unaffected; "
            f"undo with: {command_hint(f'clock {name} 0')}"
        )
    return report(arguments, text, member=name, offset_ms=offset)


def _disk(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    name, state = named_member(cluster, arguments.name).name, arguments.state
    if arguments.time and state != "slow":
        raise ConfigError(f"disk {name} {state} {arguments.time}: only slow takes a duration")
    slow = parse_milliseconds(arguments.time, "disk slow") if arguments.time else DEFAULT_FSYNC_DELAY_MS
    fault, text = {
        "full": (
            DiskFault(full=True),
            f"{name}'s disk is full: it refuses writes once its preallocated WAL space is used up",
        ),
        "slow": (DiskFault(slow_fsync_ms=slow), f"each fsync of {name} takes {slow:g} ms longer"),
        "error": (
            DiskFault(fail_fsyncs=1),
            f"the next fsync of {name}'s WAL will fail, and {name} will exit: its disk state is then unknown",
        ),
        "ok": (DiskFault(), f"{name}'s disk works normally again"),
    }[state]
    faults.disk(cluster.layout.member(name), fault)
    if state != "ok":
        text += f"; undo with: {command_hint(f'restart {name}' if state == 'error' else f'disk {name} ok')}"
    return report(arguments, text, member=name, disk=state)
