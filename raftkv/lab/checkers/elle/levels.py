"""Isolation levels under Elle's names, and the anomalies that each one forbids (Adya 1999).

A level has two independent parts: the anomalies of data that it forbids, and the order of transactions that
it respects besides (none, each client's own, or real time).
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from raftkv.lab.checkers.values import show

STRICT, SERIALIZABLE = "strict-serializable", "serializable"

ANY_ORDER, SESSION_ORDER, REAL_TIME_ORDER = range(3)

SUFFIXES = ("", "-process", "-realtime")
"""The ending of an anomaly's name, by the order that its cycle needs."""

NO_SNAPSHOT_ORDER, NO_SERIAL_ORDER = "no-snapshot-order", "no-serial-order"
"""The anomalies of a history in which every order of the writes gives a forbidden cycle."""

CYCLIC_VERSIONS = "cyclic-versions"
"""The anomaly of registers whose reads, if each has a snapshot, put the writes into contradictory orders."""

_UNCOMMITTED = frozenset({"G0", "duplicate-elements", "garbage-read"})
_COMMITTED = _UNCOMMITTED | {"G1a", "G1b", "G1c", "future-read", "incompatible-order"}
_SNAPSHOT = _COMMITTED | {
    "G-single",
    "G-nonadjacent",
    "internal",
    "lost-update",
    CYCLIC_VERSIONS,
    NO_SNAPSHOT_ORDER,
}
_ALL = _SNAPSHOT | {"G2-item", NO_SERIAL_ORDER}


class Level(NamedTuple):
    """An isolation level. ``order`` is ``ANY_ORDER``, ``SESSION_ORDER`` or ``REAL_TIME_ORDER``."""

    name: str
    anomalies: frozenset[str]
    order: int
    meaning: str

    @property
    def reads_committed(self) -> bool:
        """Whether a transaction may read only its own writes and committed ones."""
        return self.anomalies >= _COMMITTED

    @property
    def has_snapshots(self) -> bool:
        """Whether all reads of a transaction must see one state."""
        return self.anomalies >= _SNAPSHOT

    @property
    def is_serial(self) -> bool:
        """Whether transactions must appear to run one at a time."""
        return NO_SERIAL_ORDER in self.anomalies

    def forbids(self, anomaly: str) -> bool:
        """Return whether an anomaly of this name violates the level."""
        return any(anomaly.removesuffix(one) in self.anomalies for one in SUFFIXES[: self.order + 1])

    def implies(self, other: Level) -> bool:
        """Return whether this level forbids all that the other one does."""
        return self.anomalies >= other.anomalies and self.order >= other.order


def _levels() -> Iterator[Level]:
    """Yield each level of data anomalies in combination with each order of transactions."""
    orders = (
        (ANY_ORDER, "", "in any order"),
        (SESSION_ORDER, "strong-session-", "in an order that keeps each client's own"),
        (REAL_TIME_ORDER, "strong-", "in an order that keeps real time"),
    )
    for order, prefix, how in orders:
        for name, anomalies, meaning in (
            ("read-uncommitted", _UNCOMMITTED, "their writes do not interleave"),
            ("read-committed", _COMMITTED, "they read only what others have committed"),
            ("snapshot-isolation", _SNAPSHOT, "each reads one snapshot and loses no other's update"),
            # It differs from serializable only in reads by predicate, which these models lack.
            ("repeatable-read", _ALL, "they appear to run one at a time on the keys that they name"),
            (SERIALIZABLE, _ALL, "they appear to run one at a time"),
        ):
            if name == "repeatable-read" and order != ANY_ORDER:
                continue
            full_name = (prefix + name).replace("strong-serializable", STRICT)
            yield Level(full_name, anomalies, order, f"{meaning}, {how}")


LEVELS = {level.name: level for level in _levels()}
"""All levels by name. No level implies a later one, except that repeatable read equals serializable."""


def level_named(name: object) -> Level:
    """Return a level, also for spellings such as "READ COMMITTED". Raises ``ValueError``."""
    plain = str(name).removeprefix(":").lower().replace("_", "-").replace(" ", "-")
    level = LEVELS.get(STRICT if plain == "strong-serializable" else plain)
    if level is None:
        raise ValueError(f"consistency must be one of {', '.join(LEVELS)}, not {show(name)}")
    return level


def level_of_list(names: str) -> Level:
    """Return the level that implies all those in a comma-separated list. Raises ``ValueError``."""
    levels = [level_named(word.strip()) for word in names.split(",")]
    for level in levels:
        if all(map(level.implies, levels)):
            return level
    raise ValueError(f"consistency {names}: none of these implies the others; check one at a time")


def ruled_out(anomalies: Collection[str]) -> list[str]:
    """Return the names of the levels that anomalies of these names violate."""
    return [name for name, level in LEVELS.items() if any(map(level.forbids, anomalies))]


def describe_levels(anomalies: Collection[str], undecided: Collection[str] = ()) -> Iterator[str]:
    """Yield the strongest levels that a history with these anomalies satisfies, and the weakest it breaks."""
    broken = [LEVELS[name] for name in ruled_out(anomalies)]
    kept = [level for level in LEVELS.values() if level not in broken and level.name not in undecided]
    strongest, weakest = [], []
    for at, level in enumerate(kept):  # both lists have the weaker levels first
        if not any(later.implies(level) for later in kept[at + 1 :]):
            strongest.append(level.name)
    for at, level in enumerate(broken):
        if not any(level.implies(earlier) for earlier in broken[:at]):
            causes = ", ".join(name for name in anomalies if level.forbids(name))
            weakest.append(f"{level.name} ({causes})")
    if strongest:
        yield f"satisfies {', '.join(strongest)} and every weaker level"
    if undecided:
        yield f"leaves {', '.join(undecided)} undecided, because the search ran out of steps"
    if weakest:
        yield f"rules out {', '.join(weakest)} and every stronger level"
