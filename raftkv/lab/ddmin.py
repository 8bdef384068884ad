"""Delta debugging (Zeller and Hildebrandt 2002), used to shrink failing scenarios and classroom scripts."""

from collections.abc import Callable


def ddmin[T](
    items: tuple[T, ...], attempt: Callable[[tuple[T, ...], int], tuple[T, ...] | None], *, keep: int = 0
) -> tuple[T, ...]:
    """Remove halves, quarters and finally single items, until no single item can be removed.

    ``attempt(candidate, chunk_size)`` returns None if the candidate no longer fails. Otherwise it returns the
    items to continue with: the candidate, or a prefix of it that is enough to fail. Chunks are tried from the
    end, because removing a later event does not disturb earlier ones. The first ``keep`` items always stay.
    """
    size = max(1, len(items) // 2)
    while True:  # one pass over the items for each chunk size; size 1 is repeated while it helps
        end, progressed = len(items), False
        while end > keep:
            start = max(keep, end - size)
            if (shorter := attempt(items[:start] + items[end:], size)) is not None:
                items, progressed = shorter, True
            end = min(start, len(items))  # on to the chunk before it; ``attempt`` may have cut off more
        if size == 1 and not progressed:
            return items
        size = max(1, size // 2)
