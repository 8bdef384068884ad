"""Generates populated messages of the client API from their declarations."""

from collections.abc import Iterator
from random import Random
from typing import Any

from raftkv.schema import auth, cluster, election, health, kv, lease, lock, maintenance, watch
from raftkv.schema.base import FieldSpec, Kind, fields_of

MODULES = (auth, cluster, election, health, kv, lease, lock, maintenance, watch)

REQUESTS: list[type] = [
    value
    for module in MODULES
    for name, value in vars(module).items()
    if name.endswith("Request") and value.__module__ == module.__name__
]

NUMBERS = {
    Kind.INT64: (1, 127, 300, -1, 2**63 - 1, -(2**63)),
    Kind.UINT64: (1, 128, 2**64 - 1),
    Kind.UINT32: (1, 2**32 - 1),
}
TEXTS = ("a", "n1", "größe", "\U0001f511", "<&>\n", "3.5.0")
MAX_DEPTH = 3


def random_message(cls: type, random: Random, depth: int = 0) -> Any:
    """Return a message with most fields set, and at most one of each oneof."""
    specs = fields_of(cls)
    chosen = {
        group: random.choice([one.name for one in specs if one.oneof == group]) for group in groups(cls)
    }
    values = {}
    for spec in specs:
        if chosen.get(spec.oneof, spec.name) == spec.name and random.random() < 0.8:
            count = random.randrange(1, 4) if spec.repeated else 1
            found = [_value(spec, random, depth) for _ in range(count)]
            values[spec.name] = found if spec.repeated else found[0]
    return cls(**values)


def groups(cls: type) -> list[str]:
    """Return the names of the oneofs of a class."""
    return sorted({spec.oneof for spec in fields_of(cls)} - {""})


def _value(spec: FieldSpec, random: Random, depth: int) -> Any:
    match spec.kind:
        case Kind.MESSAGE:
            assert spec.of is not None
            return random_message(spec.of, random, depth + 1) if depth < MAX_DEPTH else spec.of()
        case Kind.ENUM:
            return random.choice([int(one) for one in spec.of] + [99])  # type: ignore[union-attr]
        case Kind.BYTES:
            return random.randbytes(random.randrange(1, 6))
        case Kind.STRING:
            return random.choice(TEXTS)
        case Kind.BOOL:
            return True
        case _:
            return random.choice(NUMBERS[spec.kind])


def examples() -> Iterator[tuple[int, Any]]:
    """Yield two messages of each request class, with the index of the class in ``REQUESTS``."""
    for place, cls in enumerate(REQUESTS):
        for seed in range(2):
            yield place, random_message(cls, Random(f"{cls.__name__} {seed}"))
