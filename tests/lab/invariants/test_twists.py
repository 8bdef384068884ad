"""The invariant of ``backup_fields`` accepts right answers whose effects follow several calls."""

from random import Random

import pytest

from raftkv.classroom.exercises.ex14_cluster.twists import BackupFields
from raftkv.lab.cores.checked import CheckedCore
from raftkv.lab.invariants.rules import Observer, RuleViolated
from raftkv.lab.invariants.twists import backup_fields
from raftkv.raft import Entry, EntryKind, HardState, bootstrap_entry
from raftkv.raft.messages import AppendEntries
from tests.classroom.right.twists.backup_fields.deletes_and_retries_later import MyRaft as Deletes
from tests.classroom.wrong.twists.backup_fields.names_the_last import MyRaft as NamesTheLast

LOG = [
    bootstrap_entry((1, 2, 3), b""),
    *(Entry(index=index, term=2, kind=EntryKind.NOOP, data=b"") for index in (2, 3)),
]


def request(prev_index, prev_term, entries=()):
    return AppendEntries(1, 2, 5, prev_index, prev_term, entries, commit=1)


def follow(core_class, *requests):
    """Give a follower all requests, and only then take its effects, as a node does."""
    state = HardState(5, 0, commit=1)
    core = core_class(2, LOG, state, rng=Random(0))
    checked = CheckedCore(core, state, LOG, observer=Observer([backup_fields]))
    for one in requests:
        checked.step(one)
    return checked.ready()


def test_a_follower_may_delete_the_entries_of_its_hint():
    assert follow(Deletes, request(3, 4)).write.truncate_from == 3


def test_earlier_rejections_of_a_batch_are_not_judged_by_the_later_log():
    entry = Entry(index=4, term=5, kind=EntryKind.NOOP, data=b"")
    assert follow(BackupFields, request(4, 5), request(3, 2, (entry,)), request(4, 5)).write.entries


def test_a_wrong_hint_is_found_in_a_batch():
    with pytest.raises(RuleViolated, match=r"hint \(3, 2\); expected \(2, 2\)"):
        follow(NamesTheLast, request(1, 1), request(3, 4))
