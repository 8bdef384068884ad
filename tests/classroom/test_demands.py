"""A task and its check say the same thing: ``demands.txt`` ties each section to its checks."""

import re
from itertools import chain
from pathlib import Path

import pytest

from raftkv.classroom import project
from raftkv.classroom.claims import CLAIMS
from raftkv.classroom.exercise import lessons
from raftkv.classroom.script_check import checks_of
from raftkv.classroom.spec_check import states_of
from tests.classroom.project.figure2_node import BUGS

HERE = Path(__file__).parent

TESTS = {
    name
    for file in HERE.rglob("test_*.py")
    for name in re.findall(r"def (test_\w+)", file.read_text("utf-8"))
}

EXERCISES = [f"{number:02}" for number in lessons()]
NAMES = [*EXERCISES, "project"]

DEMANDING_HEADING = re.compile(r"What Raft says|What to write|The guarantees|Messages|Stages")


def sections_of(name):
    """Return the text of each section of a task, by its heading without the references in parentheses."""
    lesson = None if name == "project" else lessons()[int(name)]
    _, first, *others = re.split(r"^#+ ", project.task() if lesson is None else lesson.text, flags=re.M)
    sections = {one.partition("\n")[0].partition(" (")[0]: one for one in others}
    stub = "" if lesson is None else lesson.stub.read_text("utf-8")
    return {"introduction": first, **sections, "stub": stub}


def demands_of(name):
    """Return the demands of each section of a task. A demand is the list of the checks that enforce it."""
    text = (HERE / "demands.txt").read_text("utf-8").replace("\n    ", " ")
    blocks = re.findall(rf"^\[{name} (.+)\]\n([^[]*)", text, re.M)
    return {
        heading: [line.split() for line in lines.splitlines() if line not in ("", "none")]
        for heading, lines in blocks
    }


def seen_to_fail(name):
    """Return the checks that some wrong answer or planted bug is known to fail."""
    if name == "project":
        return TESTS | BUGS.keys()
    files = [*HERE.glob(f"wrong/{name}/*.py")]
    reported = {file.read_text("utf-8").split()[2] for file in files}
    twists = {
        one for one in lessons()[int(name)].exercise.twists if any(HERE.glob(f"wrong/twists/{one}/*.py"))
    }
    return TESTS | reported | twists | {"written"}  # every stub fails as not written


@pytest.mark.parametrize("name", NAMES)
def test_each_section_that_demands_something_is_tied_to_checks(name):
    sections, tied = sections_of(name), demands_of(name).keys()
    demanding = {
        heading
        for heading, text in sections.items()
        if DEMANDING_HEADING.match(heading) or re.search(r"\bmust\b", text)
    }
    explanations = {heading for heading in sections if heading.startswith(("Hint", "Why"))}
    assert (demanding - explanations - tied, tied - sections.keys()) == (set(), set()), "edit demands.txt"


@pytest.mark.parametrize("name", NAMES)
def test_each_demand_has_a_check_that_a_wrong_answer_fails(name):
    enforced = seen_to_fail(name)
    assert [checks for checks in chain(*demands_of(name).values()) if enforced.isdisjoint(checks)] == []


@pytest.mark.parametrize("name", NAMES)
def test_the_checks_exist_and_each_property_is_in_the_task(name):
    named = {check for checks in chain(*demands_of(name).values()) for check in checks} - TESTS
    if name == "project":
        assert named <= BUGS.keys()
        return
    own = {claim.name for claim in lessons()[int(name)].exercise.claims}
    assert (named - own - CLAIMS.keys(), own - named) == (set(), set())


@pytest.mark.slow
@pytest.mark.parametrize("name", EXERCISES)
def test_a_report_shows_only_messages_that_the_paper_or_the_task_defines(name):
    lesson = lessons()[int(name)]
    specs = [spec for check in checks_of(lesson).values() for spec in check.specs]
    states = [state for spec in specs for state in states_of(spec)]
    values = [one for state in states for one in (*state.inputs, *state.arguments.values())]
    shown = {type(one).__name__ for one in values if hasattr(one, "source")}
    known = {"RequestVote", "RequestVoteReply", "AppendEntries", "AppendEntriesReply", "InstallSnapshot"}
    known |= set(re.findall(r"\w+", lesson.text + lesson.stub.read_text("utf-8")))
    assert shown <= known
