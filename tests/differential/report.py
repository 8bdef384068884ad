"""Describes the first difference between two systems' responses, and counts the matching cases."""

from collections.abc import Sequence

from tests.differential import reference
from tests.differential.steps import Case, Step
from tests.differential.systems import Seen

SHOWN = 500
AROUND = 60
"""Characters shown from before a difference; ``SHOWN`` limits those after it."""


class Tally:
    """Counts of the cases run, of those that matched, and of those with a documented difference."""

    def __init__(self) -> None:
        self.cases = 0
        self.same = 0
        self.known = 0


TALLY = Tally()


def differences(case: Case, etcd: Sequence[Seen | None], raftkv: Sequence[Seen | None]) -> str:
    """Describe the first step with an unexpected response, or return "" if all are as expected."""
    wanted = reference.marks(case)
    for number, (step, theirs, ours) in enumerate(zip(case.steps, etcd, raftkv, strict=True)):
        if number in wanted:
            told = f"{ours.status} {ours.body}" if ours else ""
            if wanted[number] not in told:
                return _told(case, step, number, wanted[number], told)
            if theirs == ours:
                return f"{case.lines}, step {number}: no longer differs; remove it from the case's `ours`"
        elif theirs != ours:
            return _told(case, step, number, theirs, ours)
    return ""


def first_difference(one: str, other: str) -> int:
    """Return the length of the common prefix."""
    pairs = enumerate(zip(one, other, strict=False))
    return next((place for place, (a, b) in pairs if a != b), min(len(one), len(other)))


def _told(case: Case, step: Step, number: int, wanted: object, got: object) -> str:
    told, theirs, ours = str(step), str(wanted), str(got)
    same = first_difference(theirs, ours)
    start = max(0, same - AROUND)
    return "\n".join(
        [
            f"{case.lines}, step {number}, different from character {same} on:",
            f"  asked  {told[:SHOWN]}{'...' * (len(told) > SHOWN)}",
            f"  wanted {theirs[:AROUND]} ... {theirs[start : same + SHOWN]}",
            f"  got    {ours[:AROUND]} ... {ours[start : same + SHOWN]}",
        ]
    )
