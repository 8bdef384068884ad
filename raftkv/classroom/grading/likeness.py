"""Placeholder."""

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import chain, combinations
from typing import NamedTuple

from raftkv.classroom.exercise import Lesson
from raftkv.classroom.grading.structure import Fingerprints, Lines, fingerprints

MIN_SHARED_WEIGHT = 12
"""Weighted count of shared fingerprints from which a pair is reported.

A fingerprint that n answers have weighs 2/n.
"""

MIN_SHARED_FRACTION = 0.8
"""Fraction of the smaller answer's fingerprints that must also be shared.

Independent model-written answers shared up to 0.75.
"""

SOLUTION = "raftkv's solution"

DISCLAIMER = """\
These answers share more of their structure than is usual in this class. This is not proof of copying: correct
answers can look alike, especially short ones. Ask both students the follow-up questions before you decide."""


class Similarity(NamedTuple):
    """Two similar answers. They share ``common`` of the ``own`` fingerprints of the smaller one."""

    student: str
    other: str
    common: int
    own: int
    lines: str
    other_lines: str


def similarities(lesson: Lesson, answers: Mapping[str, Fingerprints]) -> list[Similarity]:
    """Return the answers that resemble the solution, and the pairs that resemble each other."""
    stub, solution = (
        fingerprints(file.read_text(encoding="utf-8")) for file in (lesson.stub, lesson.solution)
    )
    written = {who: _without(prints, stub) for who, prints in answers.items()}
    published = SOLUTION, _without(solution, stub)
    own = {who: _without(prints, solution) for who, prints in written.items()}
    holders = Counter(chain(solution, *answers.values()))
    pairs = chain(((one, published) for one in written.items()), combinations(own.items(), 2))
    return [found for one, other in pairs for found in _compared(one, other, holders)]


def _without(prints: Fingerprints, others: Fingerprints) -> Fingerprints:
    return {one: lines for one, lines in prints.items() if one not in others}


def _compared(
    one: tuple[str, Fingerprints], other: tuple[str, Fingerprints], holders: Mapping[int, int]
) -> Iterator[Similarity]:
    """Yield a ``Similarity`` if two answers exceed both thresholds."""
    (student, prints), (another, others) = one, other
    common, own = sorted(prints.keys() & others.keys()), min(len(prints), len(others))
    if (
        len(common) >= MIN_SHARED_FRACTION * own
        and sum(2 / holders[each] for each in common) >= MIN_SHARED_WEIGHT
    ):
        lines = (_joined([some[each] for each in common]) for some in (prints, others))
        yield Similarity(student, another, len(common), own, *lines)


def _joined(spans: list[Lines]) -> str:
    """Format line ranges as ``3-7, 12``."""
    lines = sorted({line for first, last in spans for line in range(first, last + 1)})
    starts = [line for line in lines if line - 1 not in lines]
    ends = [line for line in lines if line + 1 not in lines]
    return ", ".join(f"{a}-{b}" if a < b else f"{a}" for a, b in zip(starts, ends, strict=True))
