"""Ties each sentence of a task to the checks that enforce it.

``NN.txt`` and ``project.txt`` in this directory have a line ``CHECK ...: sentence`` for each sentence that
``sentences_of`` finds. For an exercise a check is a property that a report can name. For the project it is a
bug of ``figure2_node`` or the name of a test. A sentence that demands nothing has a word of ``NO_CHECK``.
"""

import ast
import re
from pathlib import Path

from raftkv.classroom import project
from raftkv.classroom.exercise import lessons

HERE = Path(__file__).parent

NO_CHECK = {
    "given": "a fact, or what the base class or the grader does",
    "choice": "a freedom: every way passes",
    "advice": "a suggestion, which the task does not call a requirement",
}

DEMANDING_SECTION = re.compile(r"What Raft says|What to write|The guarantees|Messages|Stages")
"""Every sentence under these headings needs a line."""

DEMANDING_WORD = re.compile(r"\b(must|never|always|shall|do not|may not|only if|raise)\b", re.I)
"""Elsewhere in a task, and in a stub's docstrings, a sentence with one of these words needs a line."""


def split(text):
    """Return the sentences of some Markdown, without its tables and examples."""
    prose = re.sub(r"^(\|| {4,}(?:[{\"]|raftkv |\w+ .*  )|     \").*$", "", text, flags=re.M)
    blocks = re.split(r"^\s*$|^(?:- |\d+\. )", prose, flags=re.M)
    ends = r"(?<=[.?])(?<!\.\.\.)\)? (?=[A-Z`(*]|[a-z]+[A-Z]|raftkv)"
    return [one for block in blocks for one in re.split(ends, " ".join(block.split())) if one]


def sentences_of(name):
    """Return the sentences of an exercise's task and stub, or of the project's task, that need a line."""
    if name == "project":
        task, docstrings = project.task(), []
    else:
        lesson = lessons()[int(name)]
        nodes = ast.walk(ast.parse(lesson.stub.read_text(encoding="utf-8")))
        definitions = [one for one in nodes if isinstance(one, ast.ClassDef | ast.FunctionDef)]
        task, docstrings = lesson.text, [ast.get_docstring(one) or "" for one in definitions]
    found = []
    for section in [*re.split(r"^#+ ", task, flags=re.M), *(f"\n{one}" for one in docstrings)]:
        heading, _, text = section.partition("\n")
        is_demanding = DEMANDING_SECTION.match(heading)
        found += [one for one in split(f"\n{text}") if is_demanding or DEMANDING_WORD.search(one)]
    return list(dict.fromkeys(found))


def ties_of(name):
    """Return the checks of each sentence."""
    lines = (HERE / f"{name}.txt").read_text(encoding="utf-8").splitlines()
    return {sentence: checks.split() for checks, _, sentence in (line.partition(": ") for line in lines)}


NAMES = [*(f"{number:02}" for number in lessons()), "project"]
