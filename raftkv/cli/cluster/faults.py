"""The verbs for faults between and in the members: partition, slow, drop, heal, clock, disk."""

import argparse

from raftkv.cli.cluster.cluster import answer, open_cluster
from raftkv.cli.output import say
from raftkv.errors import ConfigError
from raftkv.lab.cluster import LocalCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.fault_client import (
    ClusterFaults,
    Delivery,
    cuts_between,
    describe_faults,
    parse_groups,
    parse_links,
)
from raftkv.lab.faults.spec import DiskFault
from raftkv.text.durations import parse_duration

SLOW_MS = 200.0
"""How much longer an fsync takes where nothing else is wished."""


def run(name: str, arguments: argparse.Namespace) -> int:
    """Run one of the verbs of this module."""
    actions = {
        "partition": _partition,
        "slow": _slow,
        "drop": _drop,
        "heal": _heal,
        "clock": _clock,
        "disk": _disk,
    }
    cluster = open_cluster(arguments)
    return actions[name](cluster, cluster.faults(), arguments)


def milliseconds(text: str, option: str) -> float:
    """Return ``200ms``, ``1s``, ``-3s`` or ``0`` as milliseconds; a number alone is seconds."""
    seconds = parse_duration(text, signed=True)
    if seconds is None:
        raise ConfigError(f"{option} {text}: use a time as 200ms, 3s or 10m, or 0 to end it")
    return round(seconds * 1000, 6)


def share_of(text: str) -> float:
    """Return ``10%`` or ``0.1`` as a number from 0 to 1. Raises ConfigError."""
    percent = text.endswith("%")
    try:
        share = float(text.removesuffix("%")) / (100 if percent else 1)
    except ValueError:
        share = -1.0
    if not 0 <= share <= 1:
        raise ConfigError(f"{text}: use a share as 10% or 0.1, or 0 to end it")
    return share


# ---------------------------------------------------------------- links


def _partition(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    names = _names(cluster)
    sides = parse_groups(arguments.groups, names)
    told = faults.partition(cuts_between(sides, oneway=arguments.oneway))
    between = " | ".join(", ".join(side) for side in sides)
    named = {name for side in sides for name in side}
    rest = [name for name in names if name not in named]
    text = f"cut: {between}" + (" (only what the first side sends)" if arguments.oneway else "")
    text += f"; {', '.join(rest)} still {'reach' if len(rest) > 1 else 'reaches'} all" if rest else ""
    return _done(
        arguments, told, f"{text}; end it with: {command_hint('heal')}", sides=sides, oneway=arguments.oneway
    )


def _slow(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    links = parse_links(arguments.link, _names(cluster), oneway=arguments.oneway)
    delay = milliseconds(arguments.time, "slow")
    told = faults.slow(links, delay)
    text = f"messages arrive {delay:g} ms late; {_end_of('slow', arguments)}"
    text = f"{_ways(links)}: {text if delay else 'messages arrive at once'}"
    return _done(arguments, told, text, links=sorted(links), delay_ms=delay)


def _drop(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    links = parse_links(arguments.link, _names(cluster), oneway=arguments.oneway)
    share = share_of(arguments.share)
    told = faults.drop(links, share)
    text = f"{share * 100:g}% of the messages are lost; {_end_of('drop', arguments)}"
    text = f"{_ways(links)}: {text if share else 'no messages are lost'}"
    return _done(arguments, told, text, links=sorted(links), drop=share)


def _ways(links: set[tuple[str, str]]) -> str:
    return ", ".join(f"{source} to {target}" for source, target in sorted(links))


def _end_of(name: str, arguments: argparse.Namespace) -> str:
    return f"end it with: {command_hint(f'{name} {arguments.link} 0')}"


def _heal(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    before = describe_faults(faults.look())
    told = faults.heal()
    text = f"healed: {'; '.join(before)}" if before else "there were no faults"
    paused = [process.name for process in cluster.processes() if process.paused]
    if paused:
        say(f"{', '.join(paused)} still paused; let it go on with: {command_hint(f'resume {paused[0]}')}")
    return _done(arguments, told, text, healed=before)


def _names(cluster: LocalCluster) -> list[str]:
    return [member.name for member in cluster.layout.members]


def _done(arguments: argparse.Namespace, told: Delivery, text: str, **fields: object) -> int:
    if told.unreachable:
        say(
            f"{', '.join(told.unreachable)} did not answer: its own faults are as they were, or gone with "
            f"its process; a cut holds all the same, since both ends of a link make it"
        )
    return answer(arguments, text, **fields, unreachable=list(told.unreachable))


# ---------------------------------------------------------------- one member


def _clock(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    name = cluster.layout.member(arguments.name).name
    offset = milliseconds(arguments.offset, "clock")
    faults.clock(cluster.layout.member(name), offset)
    text = f"{name}'s wall clock is right again"
    if offset:
        text = (
            f"{name}'s wall clock is {abs(offset) / 1000:g} s {'ahead' if offset > 0 else 'behind'}, as its "
            f"log shows; elections, leases and time-outs go by a clock that nobody sets; "
            f"end it with: {command_hint(f'clock {name} 0')}"
        )
    return answer(arguments, text, member=name, offset_ms=offset)


def _disk(cluster: LocalCluster, faults: ClusterFaults, arguments: argparse.Namespace) -> int:
    name, state = cluster.layout.member(arguments.name).name, arguments.state
    if arguments.time and state != "slow":
        raise ConfigError(f"disk {name} {state} {arguments.time}: only slow takes a time")
    slow = milliseconds(arguments.time, "disk slow") if arguments.time else SLOW_MS
    fault, text = {
        "full": (
            DiskFault(full=True),
            f"{name}'s disk is full: once the room that its log has reserved is used up, it takes no more",
        ),
        "slow": (DiskFault(slow_fsync_ms=slow), f"each fsync of {name} takes {slow:g} ms longer"),
        "error": (
            DiskFault(fail_fsyncs=1),
            f"the next fsync of {name}'s log fails, and then {name} ends: nobody knows what is on its disk",
        ),
        "ok": (DiskFault(), f"{name}'s disk is well again"),
    }[state]
    faults.disk(cluster.layout.member(name), fault)
    if state != "ok":
        text += f"; end it with: {command_hint(f'restart {name}' if state == 'error' else f'disk {name} ok')}"
    return answer(arguments, text, member=name, disk=state)
