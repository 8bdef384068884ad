"""A message that only tells of a commit is not answered, but for those whose answer is waited for."""

import pytest

from raftkv.lab.rafttest.cluster import Group
from raftkv.raft import Change, ChangeKind, make_core
from raftkv.raft.messages import AppendEntriesReply
from tests.raft.single import Single, of


def test_news_of_a_commit_is_not_answered_and_a_question_is() -> None:
    one = Single(make_core)
    assert len(of(AppendEntriesReply, one.append((1, 1), 1, commit=1))) == 1
    assert of(AppendEntriesReply, one.append((2, 1), commit=2)) == []
    assert one.status.commit_index == 2
    assert len(of(AppendEntriesReply, one.append((2, 1), commit=2))) == 1


@pytest.mark.parametrize(("size", "removed"), [(3, 2), (3, 3), (4, 4), (5, 2)])
def test_a_leader_lets_go_of_who_knows_that_it_was_removed(size: int, removed: int) -> None:
    group = Group(size)
    group.timeout(1)
    group.stabilize()
    group.change(1, Change(ChangeKind.REMOVE, removed))
    group.stabilize()
    assert removed not in group.members[1].status.peers
