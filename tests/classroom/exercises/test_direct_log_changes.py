"""Answers that change ``self.log`` directly, where the task offers a method of the core for that."""

from random import Random

import pytest

from raftkv.classroom.answer import load
from raftkv.classroom.exercise import lessons
from raftkv.classroom.spec.states import THREE_VOTERS, entries_of
from raftkv.raft import Configuration
from raftkv.raft.messages import AppendEntries
from raftkv.raft.types import HardState
from tests.classroom.answers import check
from tests.cli.command import Here, must

pytestmark = pytest.mark.slow

DIRECT_CALLS = {
    "self.append_entry(": "self.log.append(",
    "self.truncate_from(": "self.log.truncate_from(",
    "self.drop_entries_before(": "self.log.compact(",
    "self.replace_log(snapshot)": (
        "self.log.restore(snapshot, self.commit_index); "
        "self.snapshot, self.commit_index = snapshot, snapshot.index"
    ),
}


def direct_answer(number, directory):
    source = lessons()[number].solution.read_text(encoding="utf-8")
    assert any(call in source for call in DIRECT_CALLS)
    for offered, direct in DIRECT_CALLS.items():
        source = source.replace(offered, direct)
    file = directory / "answer.py"
    file.write_text(source, encoding="utf-8")
    return file


def follower(number, directory):
    core_class = load(direct_answer(number, directory)).module.MyRaft
    return core_class(1, entries_of((1,)), HardState(1, 0, 1), rng=Random(0))


@pytest.mark.parametrize("number", [4, 9])
def test_the_answer_passes_the_check_and_the_run_that_it_recommends(number, tmp_path):
    assert check(number, direct_answer(number, tmp_path)) is None
    assert "3 passed" in must(Here(tmp_path), "sim", "run", "--seeds", "0..3", "--core", "answer.py:MyRaft")


def test_a_configuration_comes_and_goes_with_its_entry(tmp_path):
    core, four_voters = follower(4, tmp_path), Configuration((1, 2, 3, 4))
    core.step(AppendEntries(2, 1, 2, 1, 1, entries_of((1, 2), (*THREE_VOTERS, (2, four_voters)))[1:], 1))
    assert core.ready().configuration == four_voters
    core.step(AppendEntries(3, 1, 3, 1, 1, entries_of((1, 3))[1:], 1))
    assert core.ready().configuration.voters == (1, 2, 3)


@pytest.mark.parametrize("number", [4, 14])
def test_an_entry_that_is_replaced_before_it_is_written_is_not_acknowledged(number, tmp_path):
    core = follower(number, tmp_path)
    core.step(AppendEntries(2, 1, 2, 1, 1, entries_of((1, 2))[1:], 1))
    core.step(AppendEntries(3, 1, 3, 1, 1, entries_of((1, 3))[1:], 1))
    assert [reply.target for reply in core.ready().write.after] == [3]
