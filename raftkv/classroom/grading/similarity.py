"""Detects answers that share more structure than is usual in a class. The result is not an accusation.

Fingerprints ignore names, values, types, docstrings, layout and the order of functions. Each function becomes
a sequence of ``ast`` node types. Every run of ``GRAM`` types is hashed, and the minimum of each ``WINDOW``
consecutive hashes is kept. Two programs that share ``GRAM + WINDOW - 1`` consecutive types therefore share a
fingerprint. This is winnowing: Schleimer, Wilkerson and Aiken, "Winnowing: Local Algorithms for Document
Fingerprinting", SIGMOD 2003.

A submission is fingerprinted in the sandbox before any of it runs, because parsing hostile source can exhaust
memory.

The comparison ignores the stub's fingerprints, and counts the solution's only against the solution itself. A
fingerprint weighs less the more answers have it, because correct answers to a short exercise look alike.
"""

import ast
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import chain, combinations
from typing import NamedTuple

from raftkv.classroom.exercise import Lesson

GRAM, WINDOW = 8, 4

HASH_BYTES = 4

MAX_FINGERPRINTS = 1000
"""Fingerprints kept per submission: the smallest hashes, so all keep the same ones. A whole core has 200."""

Lines = tuple[int, int]
"""The first and last line of a range."""

Fingerprints = dict[int, Lines]
"""The line range of each fingerprint."""

FUNCTIONS = ast.FunctionDef | ast.AsyncFunctionDef

SKIPPED_NODES = ast.expr_context | ast.arguments | FUNCTIONS
"""Node types to skip. A nested function is fingerprinted separately."""


def fingerprints(source: str) -> Fingerprints:
    """Return the fingerprints of a program, or none if it is invalid or too deeply nested."""
    try:
        functions = [one for one in ast.walk(ast.parse(source)) if isinstance(one, FUNCTIONS)]
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return {}
    found = Fingerprints()
    for function in functions:
        nodes = list(_node_types(function))
        for fingerprint, start in sorted(_winnowed([node_type for node_type, _ in nodes])):
            lines = [line for _, line in nodes[start : start + GRAM]]
            found.setdefault(fingerprint, (min(lines), max(lines)))
    return dict(sorted(found.items())[:MAX_FINGERPRINTS])


def _winnowed(node_types: Sequence[str]) -> set[tuple[int, int]]:
    """Hash every run of ``GRAM`` node types, and return the smallest of each ``WINDOW`` hashes in a row.

    Each comes with the position at which its run starts.
    """
    data = b"".join(map(_hashed, node_types))
    grams = [
        (zlib.crc32(data[start * HASH_BYTES : (start + GRAM) * HASH_BYTES]), start)
        for start in range(len(node_types) - GRAM + 1)
    ]
    if not grams:
        return set()
    window_count = max(1, len(grams) - WINDOW + 1)  # a short function has one incomplete window
    return {min(grams[start : start + WINDOW]) for start in range(window_count)}


@cache
def _hashed(kind: str) -> bytes:
    return zlib.crc32(kind.encode()).to_bytes(HASH_BYTES, "big")


def _node_types(function: ast.AST) -> Iterator[tuple[str, int]]:
    """Yield the type and line of each syntax node in a function, in source order."""
    stack: list[ast.AST] = function.body[::-1]  # type: ignore[attr-defined]
    line = 0
    while stack:
        node = stack.pop()
        is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        if is_docstring or isinstance(node, SKIPPED_NODES):
            continue
        line = getattr(node, "lineno", line)
        yield type(node).__name__.removeprefix("Ann"), line  # an annotated assignment counts as a plain one
        annotation = node.annotation if isinstance(node, ast.AnnAssign) else None
        stack += [child for child in ast.iter_child_nodes(node) if child is not annotation][::-1]


# ---------------------------------------------------------------- comparison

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
    written = {student: _without(prints, stub) for student, prints in answers.items()}
    published = SOLUTION, _without(solution, stub)
    unlike_solution = {student: _without(prints, solution) for student, prints in written.items()}
    holders = Counter(chain(solution, *answers.values()))  # how many answers have each fingerprint
    found: list[Similarity] = []
    for answer in written.items():
        found += _compared(answer, published, holders)
    students = list(unlike_solution.items())
    for first, second in sorted(_candidates(list(unlike_solution.values()), holders)):
        found += _compared(students[first], students[second], holders)
    return found


def _candidates(answers: Sequence[Fingerprints], holders: Mapping[int, int]) -> set[tuple[int, int]]:
    """Return the positions of the pairs that may reach ``MIN_SHARED_WEIGHT``, without trying every pair.

    An answer's most common fingerprints do not reach it together, so such a pair shares one of the others.
    Only few answers have each of those.
    """
    sharing = defaultdict[int, list[int]](list)
    for position, prints in enumerate(answers):
        weight = 0.0
        for fingerprint in sorted(prints, key=lambda one: (-holders[one], one)):
            weight += 2 / holders[fingerprint]
            if weight > MIN_SHARED_WEIGHT - 1:  # this leaves room for rounding
                sharing[fingerprint].append(position)
    return {pair for positions in sharing.values() for pair in combinations(positions, 2)}


def _without(prints: Fingerprints, others: Fingerprints) -> Fingerprints:
    return {one: lines for one, lines in prints.items() if one not in others}


def _compared(
    one: tuple[str, Fingerprints], other: tuple[str, Fingerprints], holders: Mapping[int, int]
) -> Iterator[Similarity]:
    """Yield a ``Similarity`` if two answers exceed both thresholds."""
    student, prints = one
    other_student, other_prints = other
    common = sorted(prints.keys() & other_prints.keys())
    smaller = min(len(prints), len(other_prints))
    if len(common) < MIN_SHARED_FRACTION * smaller:
        return
    # ``holders`` counts the answers with each fingerprint. One that only these two have weighs 1.
    weight = sum(2 / holders[fingerprint] for fingerprint in common)
    if weight >= MIN_SHARED_WEIGHT:
        lines = _joined([prints[fingerprint] for fingerprint in common])
        other_lines = _joined([other_prints[fingerprint] for fingerprint in common])
        yield Similarity(student, other_student, len(common), smaller, lines, other_lines)


def _joined(spans: list[Lines]) -> str:
    """Format line ranges as ``3-7, 12``."""
    lines = sorted({line for first, last in spans for line in range(first, last + 1)})
    starts = [line for line in lines if line - 1 not in lines]
    ends = [line for line in lines if line + 1 not in lines]
    return ", ".join(f"{a}-{b}" if a < b else f"{a}" for a, b in zip(starts, ends, strict=True))
