"""Cuts a failing script down to what the failure needs (delta debugging, Zeller and Hildebrandt 2002).

A script is a tuple of commands, of which the first one sets the stage and stays. What they mean is known to
``fails`` and ``simpler`` only.
"""

from collections.abc import Callable

Script = tuple[str, ...]

MOST_TRIES = 600
"""Scripts to play at most. A number and not a time, so that the same answer gives the same card."""


def shrink(
    script: Script,
    fails: Callable[[Script], Script | None],
    simpler: Callable[[str, Script], list[str]],
    tries: int = MOST_TRIES,
) -> Script:
    """Return a shorter script that fails in the same way.

    ``fails`` returns a script up to the command that fails, or None if it passes, or fails otherwise.
    ``simpler`` returns commands that may do as well as one of a script, the simplest first.
    """
    search = _Search(script, fails, tries)
    while True:
        before = search.best
        search.simplify(simpler)
        search.leave_out()
        if search.best == before or search.tries <= 0:
            return search.best


class _Search:
    """The shortest failing script so far, and how many more may be tried."""

    def __init__(self, script: Script, fails: Callable[[Script], Script | None], tries: int) -> None:
        self.best = script
        self.tries = tries
        self._fails = fails
        self._tried: dict[Script, None] = {}

    def leave_out(self) -> None:
        """Leave out halves, quarters ... single commands, the last ones first."""
        size = max(1, len(self.best) // 2)
        while True:
            end, helped = len(self.best), False
            while end > 1:
                start = max(1, end - size)
                helped |= self._try(self.best[:start] + self.best[end:])
                end = min(start, len(self.best))
            if size == 1 and not helped:
                return
            size = max(1, size // 2)

    def simplify(self, simpler: Callable[[str, Script], list[str]]) -> None:
        """Try a simpler command in the place of each."""
        for position in range(len(self.best)):
            if position < len(self.best):  # it may have become shorter
                head, command, tail = self.best[:position], self.best[position], self.best[position + 1 :]
                any(self._try((*head, other, *tail)) for other in simpler(command, self.best))

    def _try(self, candidate: Script) -> bool:
        if candidate in self._tried or self.tries <= 0:
            return False
        self._tried[candidate] = None
        self.tries -= 1
        if (failing := self._fails(candidate)) is None:
            return False
        self.best = failing
        return True
