"""Random partitions for generated scenarios: a shape from ``raftkv.lab.partitions``, and its timing."""

from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

from raftkv.lab import partitions


class Cut(NamedTuple):
    """Links that are cut for ``seconds``, starting ``after`` seconds into the partition."""

    after: float
    seconds: float
    links: partitions.Links[int]


Kind = Callable[[Random, Sequence[int], float], list[Cut]]
"""Generates the cuts of one partition, given the members and its duration in seconds."""


def one_member(random: Random, members: Sequence[int], seconds: float) -> list[Cut]:
    """Isolate one member."""
    return [Cut(0, seconds, partitions.isolate(random.choice(members), members))]


def halves(random: Random, members: Sequence[int], seconds: float) -> list[Cut]:
    """Split the members into two groups of random sizes."""
    order = random.sample(members, len(members))
    size = random.randint(1, len(members) - 1)
    return [Cut(0, seconds, partitions.between(order[:size], order[size:]))]


def one_way(random: Random, members: Sequence[int], seconds: float) -> list[Cut]:
    """Cut one direction between one member and each of the others."""
    member = random.choice(members)
    outgoing = partitions.mute(member, members)
    links = tuple(link if random.random() < 0.5 else link[::-1] for link in outgoing)
    if random.random() < 0.5:  # the same direction for all
        links = outgoing if random.random() < 0.5 else partitions.deaf(member, members)
    return [Cut(0, seconds, links)]


def bridge(random: Random, members: Sequence[int], seconds: float) -> list[Cut]:
    """Split the members in two, except for one that stays connected to both sides."""
    order = random.sample(members, len(members))
    return [Cut(0, seconds, partitions.between(*partitions.bridge_sides(order[len(order) // 2], order)))]


def ring(random: Random, members: Sequence[int], seconds: float) -> list[Cut]:
    """Connect the members in a ring, or in a chain if a ring would cut nothing."""
    order = random.sample(members, len(members))
    return [Cut(0, seconds, partitions.ring(order) if len(order) > 3 else partitions.chain(order))]


def flapping(random: Random, members: Sequence[int], seconds: float) -> list[Cut]:
    """Isolate one member repeatedly for short periods."""
    cuts = []
    links = partitions.isolate(random.choice(members), members)
    after = 0.0
    while after < seconds:
        length = random.uniform(0.05, 0.6)
        cuts.append(Cut(after, length, links))
        after += length + random.uniform(0.05, 0.6)
    return cuts


def swizzle(random: Random, members: Sequence[int], seconds: float) -> list[Cut]:
    """Cut links one by one and restore them in another order, as FoundationDB's simulator does."""
    links = [(a, b) for a in members for b in members if a != b]
    chosen = random.sample(links, random.randint(2, len(links)))
    step = seconds / (2 * len(chosen))
    ends = random.sample(range(len(chosen), 2 * len(chosen)), len(chosen))
    return [
        Cut(number * step, (end - number) * step, (link,))
        for number, (link, end) in enumerate(zip(chosen, ends, strict=True))
    ]


KINDS: tuple[Kind, ...] = (one_member, halves, one_way, bridge, ring, flapping, swizzle)

PARTITIONS = {kind: kind.__name__.replace("_", " ") for kind in KINDS}
"""The name under which a campaign counts each kind."""
