"""Names the operations that are recorded as failed, but without which a result cannot be explained.

Either the system carried out a request that it had refused, or the client recorded a timeout as a failure.
"""

from collections.abc import Callable, Collection, Sequence

from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.values import show_name
from raftkv.lab.ddmin import ddmin

UNLESS_FAILED = "unless what is recorded as failed took effect"

MAX_NAMED = 3
"""The failed operations that are named. Any further ones are counted."""

MAX_ATTEMPTS = 60
"""The checks that are spent on finding the fewest failed operations. Beyond them, more may be counted."""


def name_failed(
    history: Sequence[Operation],
    suspects: Sequence[Operation],
    is_explained: Callable[[list[Operation]], bool],
) -> str:
    """Return a clause with the fewest of the failed ``suspects`` that explain a violation, or "".

    ``is_explained`` gets the history with some of them indeterminate, and says whether the violation is gone.
    """
    attempts = 0

    def attempt(chosen: tuple[Operation, ...], _size: int = 0) -> tuple[Operation, ...] | None:
        """Return ``chosen`` if the violation is gone once these count as indeterminate, and otherwise None.

        This is the test for ``ddmin`` (delta debugging), which shrinks the suspects to a minimal set.
        """
        nonlocal attempts
        attempts += 1
        if not chosen or attempts > MAX_ATTEMPTS:
            return None
        return chosen if is_explained(_indeterminate(history, set(chosen))) else None

    latest_first = tuple(sorted(suspects, key=lambda one: one.call, reverse=True))
    if attempt(latest_first) is None:
        return ""
    needed = list(reversed(ddmin(latest_first, attempt)))
    names = [_describe(operation) for operation in needed[:MAX_NAMED]]
    if len(needed) > MAX_NAMED:
        names.append(f"and {len(needed) - MAX_NAMED:,} more")
    return f", {UNLESS_FAILED} ({'; '.join(names)})"


def mention_failed(
    history: Sequence[Operation],
    suspects: Sequence[Operation],
    is_explained: Callable[[list[Operation]], bool],
) -> str:
    """Like ``name_failed``, but name none: in a counter or a lock, almost any failure would do."""
    return f", {UNLESS_FAILED}" if suspects and is_explained(_indeterminate(history, set(suspects))) else ""


def _describe(operation: Operation) -> str:
    request = " ".join(show_name(word) for word in operation.input if word is not None)
    return f"process {operation.process}: {request}, called at {operation.call}"


def _indeterminate(history: Sequence[Operation], chosen: Collection[Operation]) -> list[Operation]:
    """Return the history with the chosen failed operations as indeterminate ones."""
    return [
        one._replace(returned=None, output=None, outcome=Outcome.UNKNOWN)
        if one.outcome is Outcome.FAIL and one in chosen
        else one
        for one in history
    ]
