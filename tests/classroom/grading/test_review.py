"""Follow-up questions on right answers, and the detection of similar answers."""

import ast
import re
from html import unescape
from pathlib import Path

import pytest

from raftkv.classroom.answer import Answer, load
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.call_log import record_calls
from raftkv.classroom.grading.formats import FORMATS
from raftkv.classroom.grading.judge import grade
from raftkv.classroom.grading.questions import KINDS, Examiner, Question
from raftkv.classroom.grading.similarity import SOLUTION, Fingerprints, Similarity, fingerprints, similarities
from raftkv.classroom.script_check import checks_of
from tests.classroom.answers import HERE
from tests.classroom.grading.submissions import answers_to, hand_in
from tests.classroom.hostile import WRONG

pytestmark = pytest.mark.slow

VOTE = re.compile(
    r"your grant_vote\(n(?P<candidate>\d) -> n\d RequestVote term \d+, "
    r"last (?P<index>\d+):(?P<term>\d+).*?\), "
    r"where voted_for is (?P<vote>\d), log is RaftLog\(\[(?P<log>[\d ]+)\], durable=\d+\)\."
)
"""Matches the inputs of a vote in a question's text."""


def deserves_vote(output: re.Match[str]) -> bool:
    """Decide the vote from the question's text, by the paper's §5.2 and §5.4.1."""
    terms = output["log"].split()
    own, last = (int(terms[-1]), len(terms)), (int(output["term"]), int(output["index"]))
    return output["vote"] in ("0", output["candidate"]) and last >= own


def asked_about(number: int, file: Path, seed: int) -> list[list[Question]]:
    """Return the questions on an answer, for each check of the exercise."""
    lesson, answer = lessons()[number], load(file)
    assert isinstance(answer, Answer)
    return [
        Examiner(
            lesson,
            check,
            range(seed, seed + 9),
            lambda wanted, check=check: record_calls(check, answer, wanted),
        ).questions()
        for check in checks_of(lesson).values()
    ]


def test_the_expected_answers_follow_rafts_voting_rules(long: bool) -> None:
    file, seen = HERE / "right" / "02" / "step_by_step.py", set[bool]()
    lines = file.read_text(encoding="utf-8").splitlines()
    for seed in range(0, 4000 if long else 400, 100):
        for question in asked_about(2, file, seed)[0]:
            ends = re.findall(r"step_by_step\.py:(\d+) (\w+): it returned (True|False)\.", question.answer)
            assert all(lines[int(line) - 1].lstrip().startswith("return ") for line, _, _ in ends)
            votes = [result == "True" for _, rule, result in ends if rule == "grant_vote"]
            assert [deserves_vote(output) for output in VOTE.finditer(question.text)] == votes
            seen |= set(votes)
            if "violates vote_" in question.answer:
                assert "Then it returned False." in question.text, (
                    "only a wrongly granted vote violates safety"
                )
    assert seen == {True, False}


@pytest.mark.parametrize("number", [number for number, one in lessons().items() if checks_of(one)])
def test_every_scripted_exercise_yields_questions(number: int) -> None:
    for questions in asked_about(number, lessons()[number].solution, 7):
        assert len({one.text for one in questions}) == KINDS
        assert all(re.match(r"solution\.py:\d+ \w+: .*The rule: ", one.answer) for one in questions)


def test_questions_are_deterministic_and_hidden_from_students(tmp_path: Path) -> None:
    right = answers_to(2, "right")["step_by_step"]
    students = hand_in(tmp_path, {"anna": right, "bert": right, "cleo": WRONG})
    one, other = grade(students, [2], "salt", 1), grade(students, [2], "salt", 2)
    assert all(form(one, single=False) == form(other, single=False) for form in FORMATS.values())
    anna, bert, cleo = (grade.questions for grade in one)
    assert (len(anna), len(set(anna + bert)), cleo) == (KINDS, 2 * KINDS, ()), (
        "each student gets different questions"
    )
    for form in ("csv", "junit", "gradescope"):
        assert "calls your" not in FORMATS[form](one, single=False)
    assert '"hidden"' not in FORMATS["gradescope"](one[:1], single=True), "it would hide the student's total"
    assert all(anna[0].text[:40] in unescape(FORMATS[form](one, single=False)) for form in ("html", "review"))


@pytest.mark.long
def test_a_failure_while_generating_questions_keeps_the_points(tmp_path: Path) -> None:
    first = "import raftkv\nif hasattr(raftkv, 'again'): {}\nraftkv.again = True\n"
    ways = {"leaves": "raise SystemExit", "stays": "\n    while True: pass"}
    right = answers_to(2, "right")["step_by_step"]
    students = hand_in(tmp_path, {name: f"{first.format(way)}{right}" for name, way in ways.items()})
    assert [(one.points, one.questions) for one in grade(students, [2], "salt")] == [(4, ())] * 2


class Disguise(ast.NodeTransformer):
    """Renames the student's identifiers, and removes annotations and docstrings."""

    def __init__(self, rules: set[str]) -> None:
        self._rules = rules

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        """Rename a function and visit its body."""
        node.returns = None
        if ast.get_docstring(node):
            del node.body[0]
        node.name = self._renamed(node.name)
        return self.generic_visit(node)

    def visit_arg(self, node: ast.arg) -> ast.AST:
        """Rename an argument."""
        return ast.arg(f"{node.arg}_")

    def visit_Name(self, node: ast.Name) -> ast.AST:
        """Rename a variable."""
        return ast.Name(f"{node.id}_", node.ctx)

    def visit_Attribute(self, node: ast.Attribute) -> ast.AST:
        """Rename a method."""
        self.generic_visit(node)
        return ast.Attribute(node.value, self._renamed(node.attr), node.ctx)

    def _renamed(self, name: str) -> str:
        return name if name in self._rules else f"{name}_"


def disguised(source: str) -> str:
    """Return the same program with different names, order and layout."""
    tree = Disguise({"log"}).visit(ast.parse(source))
    for one in tree.body:
        if isinstance(one, ast.ClassDef):
            one.body.reverse()
    return f"# all mine\n\n\n{ast.unparse(ast.fix_missing_locations(tree))}"


def compared(number: int, answers: dict[str, str]) -> list[Similarity]:
    return similarities(lessons()[number], {who: fingerprints(source) for who, source in answers.items()})


LONG_ENOUGH = {
    3: "by_missing_votes",
    4: "recursive",
    7: "as_a_stream",
    8: "every_answer_kept",
    10: "all_at_once",
}


@pytest.mark.parametrize("number", LONG_ENOUGH)
def test_a_disguised_copy_is_detected(number: int) -> None:
    right = answers_to(number, "right")
    source = right[LONG_ENOUGH[number]]
    (found,) = compared(number, {**right, "copy": disguised(source)})
    assert (found.student, found.other, found.common) == (LONG_ENOUGH[number], "copy", found.own)


def test_a_copy_of_the_solution_is_found() -> None:
    solution = lessons()[10].solution.read_text(encoding="utf-8")
    (found,) = compared(10, {"anna": disguised(solution), **answers_to(10, "right")})
    assert (found.student, found.other) == ("anna", SOLUTION)


@pytest.mark.parametrize("number", lessons())
def test_independent_answers_are_not_reported_as_similar(number: int) -> None:
    assert compared(number, answers_to(number, "right")) == []


def test_an_answer_that_many_share_is_not_reported() -> None:
    """A short method has few correct forms, so many students write the same one."""
    source = answers_to(4, "right")["recursive"]
    assert compared(4, {"anna": source, "bert": source})
    assert compared(4, {f"student {number}": source for number in range(8)}) == []


def test_a_similarity_lists_the_shared_lines() -> None:
    source = answers_to(10, "right")["all_at_once"]
    (found,) = compared(10, {"anna": source, "bert": f"\n\n{source}"})
    lines, others = (
        [int(one) for one in re.findall(r"\d+", text)] for text in (found.lines, found.other_lines)
    )
    assert [line + 2 for line in lines] == others


@pytest.mark.parametrize("source", ["\0", "def f(:", f"x = {'-' * 90_000}1", ""])
def test_invalid_or_empty_source_has_no_fingerprints(source: str) -> None:
    assert fingerprints(source) == Fingerprints()
