"""A task is complete: its stub has every name that the solution needs, and no hint gives the answer away."""

import ast
import re
from pathlib import Path

import pytest

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.questions import to_write
from raftkv.classroom.script_check import checks_of

WITH_CODE = [pytest.param(one, id=one.name) for one in lessons().values() if one.number not in (0, 13)]

PYTHON = {name for kind in (dict, set, list, int, bytes) for name in dir(kind)} - {"index"}


def parsed(file):
    return ast.parse(file.read_text(encoding="utf-8"))


def imported(tree):
    return {name.name for node in ast.walk(tree) if isinstance(node, ast.ImportFrom) for name in node.names}


@pytest.mark.parametrize("lesson", WITH_CODE)
def test_the_stub_imports_and_names_all_that_the_solution_uses(lesson):
    solution, words = (
        parsed(lesson.solution),
        set(re.findall(r"\w+", lesson.stub.read_text(encoding="utf-8"))),
    )
    assert imported(solution) <= imported(parsed(lesson.stub))
    attributes = [node for node in ast.walk(solution) if isinstance(node, ast.Attribute)]
    own = {node.name for node in ast.walk(solution) if isinstance(node, ast.FunctionDef)}
    own |= {"votes"} if lesson.number == 14 else set()
    assert {node.attr for node in attributes} - own - PYTHON - words == set()


def telling_lines(lesson):
    """Return the solution's expressions that are long enough to give something away, without spaces."""
    kinds = ast.Compare, ast.BoolOp, ast.BinOp
    found = {ast.unparse(node) for node in ast.walk(parsed(lesson.solution)) if isinstance(node, kinds)}
    stub = squeezed(lesson.stub.read_text(encoding="utf-8"))
    return {one for one in map(squeezed, found) if len(one) > 30 and one not in stub}


def squeezed(text):
    return re.sub(r"\s", "", text)


@pytest.mark.parametrize("lesson", WITH_CODE)
def test_neither_a_hint_nor_the_students_page_quotes_the_solution(lesson):
    page = Path(__file__).parents[2] / "docs" / "course" / "student.md"
    shown = squeezed(" ".join([lesson.text, *lesson.hints, page.read_text(encoding="utf-8")]))
    assert [one for one in telling_lines(lesson) if one in shown] == []
    assert "figure2" not in shown


@pytest.mark.parametrize("lesson", WITH_CODE)
def test_each_method_has_hints_of_its_own(lesson):
    methods = [name for check in checks_of(lesson).values() for name in to_write(lesson, check)[0]]
    if len(methods) < 2:
        return
    for method in methods:
        for own, whole in zip(lesson.hints_on(method), lesson.hints, strict=True):
            assert f"`{method}`" in own and len(own) < len(whole)


@pytest.mark.parametrize("lesson", WITH_CODE)
def test_extensions_wait_for_their_own_exercises(lesson):
    task = " ".join([lesson.text, *lesson.hints, lesson.stub.read_text(encoding="utf-8")]).lower()
    assert lesson.number >= 12 or not re.search("pre-?vote|pre-candidate", task)
    assert lesson.number >= 8 or "snapshot" not in task
