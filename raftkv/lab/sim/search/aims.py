"""Steering: seeds that aim at the coverage marks and the faults that a campaign has hit least.

An aimed seed runs only the few patterns that lead to its targets. Its number names the aim, so it replays
and shrinks like any other seed.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

FIRST_AIMED = 10**9
MAX_AIMS = 100
MAX_TURNS = 10**5
"""The seed ``FIRST_AIMED + MAX_AIMS * turn + number`` has the aim with that number, for this many turns."""

ROUND_SEEDS = 15
AIMED_PER_ROUND = 5
"""After each ``ROUND_SEEDS`` ordinary seeds, a campaign runs this many aimed ones."""


class Aim(NamedTuple):
    """Coverage marks and kinds of fault, and the patterns that reach them. Both are separated by commas.

    ``profile`` names the profile whose ``kinds`` and other fields are replaced; see ``generate.Profile``.
    """

    targets: str
    kinds: str
    profile: str = "kv"
    pause_seconds: float = 0.15
    options: tuple[tuple[str, str], ...] = ()
    clients: tuple[int, ...] = (4, 8, 16)


_SNAPSHOTS = (("snapshot-count", "10"),)
_SHORT_WAL = (("snapshot-count", "100000"), ("kept-snapshots", "1"), ("segment-bytes", "2048"))

AIMS = (
    Aim("lease expiry refused", "refusing leaders", "lease"),
    Aim("restart after a long truncation", "long tails", "kv", 0.05, _SHORT_WAL, (32,)),
    Aim("wipe, wiped member refused", "wipe"),
    Aim("rollback, lost entries replicated again", "rollback", pause_seconds=0.05),
    Aim("former leader leads again, rivals in one term, vote refused", "divergent logs, repeated leaders"),
    Aim("configuration rolled back, old message from a removed member", "interrupted changes, old messages"),
    Aim("old reply to a new leadership", "late replies, old messages"),
    Aim(
        "snapshot replaced a conflicting log, snapshot replaced a longer log, two snapshots in a row, "
        "snapshot installed while the leader changed, crash during an install",
        "snapshot installs",
    ),
    Aim("damaged snapshot made anew, snapshot given up", "install races"),
    Aim("vote went ahead of entries on a full disk, full-disk", "exhausted wal", pause_seconds=0.05),
    Aim("stalled leader handed over, hung-disk", "stalled leaders"),
    Aim("paused leader replaced, leader-freeze, shutdown", "pause, shutdown"),
    Aim("rot, fallback to an older snapshot, damaged disk survived", "rot", options=_SNAPSHOTS),
    Aim("damage, damaged disk refused, too few sound disks", "", "beyond", options=_SNAPSHOTS),
    Aim("promote, remove, removed member told", "members"),
    Aim("member, move-leader, compact-future, operator request refused", "operator"),
)


def aim_of(seed: int) -> tuple[Aim, int] | None:
    """Return the aim of a seed and its turn, or None for an ordinary seed."""
    turn, number = divmod(seed - FIRST_AIMED, MAX_AIMS)
    return (AIMS[number], turn) if 0 <= turn < MAX_TURNS and number < len(AIMS) else None


def steered(seeds: Iterable[int], hits: Callable[[str], int]) -> Iterator[int]:
    """Yield ``seeds`` in rounds, each followed by aimed ones. ``hits`` counts a target's hits so far."""
    tries: Counter[int] = Counter()

    def neglect(number: int) -> int:
        # Its own tries count too, so that a target which cannot be hit does not take every turn.
        return min(map(hits, AIMS[number].targets.split(", "))) + tries[number]

    for count, seed in enumerate(seeds, 1):
        yield seed
        for turn in range(seed, seed + (0 if count % ROUND_SEEDS else AIMED_PER_ROUND)):
            number = min(range(len(AIMS)), key=neglect)
            tries[number] += 1
            yield FIRST_AIMED + MAX_AIMS * (turn % MAX_TURNS) + number
