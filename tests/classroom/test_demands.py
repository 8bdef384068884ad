"""A task and its check say the same thing: see ``tests.classroom.demands``."""

import re
from pathlib import Path

import pytest

from raftkv.classroom.claims import CLAIMS
from raftkv.classroom.exercise import lessons
from raftkv.classroom.script_check import checks_of
from raftkv.classroom.spec_check import states_of
from tests.classroom import demands
from tests.classroom.demands import NAMES, NO_CHECK, sentences_of, ties_of
from tests.classroom.project.figure2_node import BUGS

HERE = Path(__file__).parent

TESTS = {
    name
    for file in HERE.rglob("test_*.py")
    for name in re.findall(r"def (test_\w+)", file.read_text("utf-8"))
}

EXERCISES = [name for name in NAMES if name != "project"]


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
def test_each_sentence_of_a_task_is_tied_to_a_check_or_demands_nothing(name):
    assert list(ties_of(name)) == sentences_of(name), f"edit {demands.HERE / name}.txt"


@pytest.mark.parametrize("name", NAMES)
def test_each_demand_has_a_check_that_a_wrong_answer_fails(name):
    enforced = seen_to_fail(name) | NO_CHECK.keys()
    assert [sentence for sentence, checks in ties_of(name).items() if enforced.isdisjoint(checks)] == []


@pytest.mark.parametrize("name", NAMES)
def test_a_sentence_with_must_does_not_pass_for_a_fact(name):
    untied = [sentence for sentence, checks in ties_of(name).items() if NO_CHECK.keys() >= set(checks)]
    assert [sentence for sentence in untied if re.search(r"\bmust\b", sentence)] == []


@pytest.mark.parametrize("name", NAMES)
def test_the_checks_exist_and_each_property_is_in_the_task(name):
    named = {check for checks in ties_of(name).values() for check in checks} - NO_CHECK.keys() - TESTS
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
