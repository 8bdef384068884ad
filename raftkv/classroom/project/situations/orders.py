"""Enumerates the orders in which played peers can make their moves."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum
from itertools import product


def every_order[M: Enum](
    moves: Sequence[M], length: int, is_useful: Callable[[tuple[M, ...]], bool]
) -> list[tuple[M, ...]]:
    """Return the useful orders of up to ``length`` moves, shortest first.

    An order that is the start of a longer one is left out, because every message is judged on the way.
    """
    orders = [
        candidate
        for size in range(1, length + 1)
        for candidate in product(moves, repeat=size)
        if is_useful(candidate)
    ]
    prefixes = {order[:size] for order in orders for size in range(len(order))}
    return [order for order in orders if order not in prefixes]


def shorter_orders[M: Enum](order: tuple[M, ...]) -> Iterator[tuple[M, ...]]:
    """Yield each different order that lacks one of the moves, beginning with the last."""
    yield from dict.fromkeys(
        order[:position] + order[position + 1 :] for position in reversed(range(len(order)))
    )


def as_sentence(order: Iterable[Enum]) -> str:
    """Return an order as a sentence that follows another."""
    moves = "; ".join(move.value for move in order)
    return f" Then {moves}." if moves else ""
