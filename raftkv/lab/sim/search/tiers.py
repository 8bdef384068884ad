"""The tiers of the default campaign, and the mapping from a seed to its tier, workload and cluster size.

- ``core``: a batch of random schedules on bare cores. They are cheap and reach deep Raft states.
- ``state``: a short run with dense API requests and few faults, for the state machine and the services.
- ``light``: whole nodes with about a tenth of the client load, but as many faults and leader changes.
  Every fourth of these seeds is a *slow* one, with other timers and a slow network or slow disks.
- ``heavy``: whole nodes under full load, for bugs that need concurrent requests or long logs.

The mapping depends only on the seed, never on measured time, so every seed can be replayed.
"""

from dataclasses import replace
from enum import Enum
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.generate import API, SESSIONS
from raftkv.lab.sim.search.aims import aim_of
from raftkv.lab.sim.search.generate import PROFILES, Profile
from raftkv.lab.sim.search.patterns.slow import SLOWNESSES


class Tier(Enum):
    """The kind of run that a seed stands for."""

    CORE = "core"
    STATE = "state"
    LIGHT = "light"
    HEAVY = "heavy"


DEFAULT = "default"

CAMPAIGNS = (DEFAULT, *(tier.value for tier in Tier))
"""The values of ``--profile`` for which the seed selects the workload and the cluster size."""

_C, _S, _L, _H = Tier
CYCLE = (_L, _C, _S, _L, _L, _C, _S, _H, _L, _C, _S, _L, _L, _C, _H, _S, _S, _S)
"""The tiers of consecutive seeds."""

DEFAULT_SEED_COUNT = 44
"""The ordinary seeds of the default campaign, which takes about 70 CPU seconds.

The aimed seeds between them give each state two turns.
"""

SEED_SECONDS = {DEFAULT: 1.0, "core": 0.3, "state": 1.2, "light": 0.9}
HEAVY_SEED_SECONDS = 2.0
"""The approximate CPU time of a seed in each campaign, and in all others."""

ROTATION = (API, "lease-reads", API, API, SESSIONS, API, API, API, API, "beyond")
"""The profiles that the light and the heavy tier each run in turn. The model judges the responses in all."""

SIZES = {Tier.STATE: (1, 3, 1), Tier.LIGHT: (3, 5, 3, 1, 3, 5, 3, 2, 3, 5, 4), Tier.HEAVY: (3, 3, 5)}
"""The cluster sizes with which each profile runs in turn."""

AIMED_SIZES = (3, 3, 3, 3, 3, 3, 5)

SLOW_EVERY = 4
"""One in this many seeds of the light tier is slow."""

LINK_FAULTS = ("partition", "leader cut", "coups", "lag", "weather")
"""The fault kinds that a single member is spared, because it has no links."""

USUAL_SIZE = 3
"""The cluster size of a campaign with a single profile."""


class SeedPlan(NamedTuple):
    """The tier of a seed, and the profile and cluster size of its whole-node scenario."""

    tier: Tier
    profile: Profile
    nodes: int


def lightened(profile: Profile) -> Profile:
    """Return a profile with a tenth of the client load, and lower snapshot counts to make up for that."""
    return replace(
        profile,
        light=True,
        pause_seconds=10 * profile.pause_seconds,
        clients=(4, 8, 16),
        snapshot_count=(3, 10, 30, 100_000),
    )


def slowed(profile: Profile, turn: int) -> Profile:
    """Return the profile of the ``turn``-th slow seed. Every other one has no faults.

    None has "pairs", whose recipes set their own timers.
    """
    profile = replace(profile, slow=SLOWNESSES[turn % len(SLOWNESSES)])
    if turn % 2 == 0:  # all its requests complete, so fewer of them take the usual CPU time
        return replace(profile, kinds={}, damage=(), pause_seconds=3 * profile.pause_seconds)
    return replace(profile, kinds={kind: odds for kind, odds in profile.kinds.items() if kind != "pairs"})


def plan_of(seed: int, campaign: str = DEFAULT, nodes: int = 0) -> SeedPlan:
    """Return a seed's tier, profile and cluster size. Raises ConfigError.

    ``campaign`` is the value of ``--profile``: the name of one profile, of one tier, or "default" for all
    tiers. ``nodes``, unless 0, overrides the cluster size. The plans of the core and the state tier have a
    profile too, but a campaign does not use it.
    """
    if campaign not in CAMPAIGNS:
        if campaign not in PROFILES:
            names = ", ".join(dict.fromkeys((*CAMPAIGNS, *PROFILES)))
            raise ConfigError(f"unknown profile {campaign!r}; use one of {names}")
        return SeedPlan(Tier.HEAVY, PROFILES[campaign], nodes or USUAL_SIZE)
    if campaign != DEFAULT:
        return _plan_in_tier(Tier(campaign), seed, nodes)
    if (aim := aim_of(seed)) is not None:  # the seed's number encodes a state and events to bring about
        profile = replace(lightened(PROFILES[API]), kinds={"small limits": 0.5}, aim=aim)
        return SeedPlan(Tier.LIGHT, profile, nodes or AIMED_SIZES[aim.turn % len(AIMED_SIZES)])
    tier, turn = _tier_and_turn(seed)  # ``turn`` is its position among the seeds of that tier
    return _plan_in_tier(tier, turn, nodes)


def _plan_in_tier(tier: Tier, turn: int, nodes: int) -> SeedPlan:
    """Return the plan of a tier's ``turn``-th seed. Profiles and cluster sizes are used in rotation."""
    sizes = SIZES.get(tier, (USUAL_SIZE,))
    size = nodes or sizes[turn % len(sizes)]
    if tier is Tier.STATE:
        return SeedPlan(tier, PROFILES[API], size)
    profile = PROFILES[ROTATION[turn % len(ROTATION)]]
    if size == 1:
        kinds = {kind: odds for kind, odds in profile.kinds.items() if kind not in LINK_FAULTS}
        profile = replace(profile, kinds=kinds)
    slow_turn, position = divmod(turn, SLOW_EVERY)
    if tier is Tier.LIGHT and position == SLOW_EVERY // 2:
        profile = slowed(profile, slow_turn)
    return SeedPlan(tier, profile if tier is Tier.HEAVY else lightened(profile), size)


def _tier_and_turn(seed: int) -> tuple[Tier, int]:
    """Return a seed's tier, and the number of smaller seeds in that tier."""
    cycles, position = divmod(seed, len(CYCLE))
    tier = CYCLE[position]
    return tier, cycles * CYCLE.count(tier) + CYCLE[:position].count(tier)
