"""Isolation levels under Elle's names, and the anomalies that each one forbids (Adya 1999).

A level has two independent parts: the anomalies of data that it forbids, and the order of transactions that
it respects besides (none, each client's own, or real time).
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from raftkv.lab.checkers.values import show

STRICT, SERIALIZABLE = "strict-serializable", "serializable"

SUFFIXES = ("", "-process", "-realtime")
"""The ending of an anomaly's name, by the order that its cycle needs."""

_UNCOMMITTED = frozenset({"G0", "duplicate-elements", "garbage-read"})
_COMMITTED = _UNCOMMITTED | {"G1a", "G1b", "G1c", "future-read", "incompatible-order"}
_SNAPSHOT = _COMMITTED | {"G-single", "G-nonadjacent", "cyclic-versions", "internal", "lost-update"}
_ALL = _SNAPSHOT | {"G2-item"}


class Level(NamedTuple):
    """An isolation level. ``order`` is an index of ``SUFFIXES``."""

    name: str
    anomalies: frozenset[str]
    order: int
    meaning: str

    def forbids(self, anomaly: str) -> bool:
        """Return whether an anomaly of this name violates the level."""
        return any(anomaly.removesuffix(one) in self.anomalies for one in SUFFIXES[: self.order + 1])

    def implies(self, other: "Level") -> bool:
        """Return whether this level forbids all that the other one does."""
        return self.anomalies >= other.anomalies and self.order >= other.order


def _levels() -> Iterator[Level]:
    orders = (
        ("", "in any order"),
        ("strong-session-", "in an order that keeps each client's own"),
        ("strong-", "in an order that keeps real time"),
    )
    for order, (prefix, how) in enumerate(orders):
        for name, anomalies, meaning in (
            ("read-uncommitted", _UNCOMMITTED, "their writes do not interleave"),
            ("read-committed", _COMMITTED, "they read only what others have committed"),
            ("snapshot-isolation", _SNAPSHOT, "each reads one snapshot and loses no other's update"),
            # It differs from serializable only in reads by predicate, which these models lack.
            ("repeatable-read", _ALL, "they appear to run one at a time on the keys that they name"),
            (SERIALIZABLE, _ALL, "they appear to run one at a time"),
        ):
            if not (order and name == "repeatable-read"):
                full = (prefix + name).replace("strong-serializable", STRICT)
                yield Level(full, anomalies, order, f"{meaning}, {how}")


LEVELS = {level.name: level for level in _levels()}
"""All levels by name. No level implies a later one, except that repeatable read equals serializable."""


def level_named(name: object) -> Level:
    """Return a level, also for spellings such as "READ COMMITTED". Raises ``ValueError``."""
    plain = str(name).removeprefix(":").lower().replace("_", "-").replace(" ", "-")
    level = LEVELS.get(STRICT if plain == "strong-serializable" else plain)
    if level is None:
        raise ValueError(f"consistency must be one of {', '.join(LEVELS)}, not {show(name)}")
    return level


def ruled_out(anomalies: Collection[str]) -> list[str]:
    """Return the names of the levels that anomalies of these names violate."""
    return [name for name, level in LEVELS.items() if any(map(level.forbids, anomalies))]


def describe_levels(anomalies: Collection[str], *, registers: bool = False) -> Iterator[str]:
    """Yield the strongest levels that a history with these anomalies satisfies, and the weakest it breaks."""
    broken = [LEVELS[name] for name in ruled_out(anomalies)]
    kept = [level for level in LEVELS.values() if level not in broken]
    strongest = [
        one.name for at, one in enumerate(kept) if not any(later.implies(one) for later in kept[at + 1 :])
    ]
    weakest = [
        f"{one.name} ({', '.join(filter(one.forbids, anomalies))})"
        for at, one in enumerate(broken)
        if not any(map(one.implies, broken[:at]))
    ]
    if strongest:
        caveat = ", as far as its reads reveal the order of writes" if registers else ""
        yield f"satisfies {', '.join(strongest)} and every weaker level{caveat}"
    if weakest:
        yield f"rules out {', '.join(weakest)} and every stronger level"
