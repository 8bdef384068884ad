"""The tests of the core can fail: each mutant fails a property test, a scenario or a random schedule."""

from itertools import product
from pathlib import Path
from random import Random

import pytest

from raftkv.lab.rafttest.schedules import Schedule, play, random_choices
from raftkv.lab.rafttest.script import perform
from raftkv.raft.core import Raft
from tests.raft import test_paper, test_paper_leadership, test_paper_membership, test_paper_snapshots
from tests.raft.mutants import CATALOGUE, FURTHER

pytestmark = pytest.mark.quick

PROPERTIES = {
    name: function
    for module in (test_paper, test_paper_leadership, test_paper_membership, test_paper_snapshots)
    for name, function in vars(module).items()
    if name.startswith("test_")
}

FOUND_BY = {
    "E1": "test_server_votes_once_per_term_first_come_first_served",
    "E2": "test_vote_is_sent_only_after_fsync",
    "E3": "test_term_and_vote_survive_a_restart",
    "E6": "test_a_vote_goes_only_to_an_up_to_date_log",
    "E7": "test_the_same_candidate_gets_the_same_vote_again",
    "E9": "test_a_learner_is_not_counted_for_commitment",
    "E10": "test_candidate_wins_with_exactly_a_majority",
    "E11": "test_pre_vote_changes_no_persistent_state",
    "E12": "test_election_timeouts_are_randomized_within_their_range",
    "L1": "test_an_entry_of_an_older_term_is_not_committed_by_counting",
    "L2": "test_only_a_conflict_truncates_the_log",
    "L3": "test_conflicting_entry_is_deleted_with_all_that_follow",
    "L4": "test_follower_rejects_entries_that_fail_the_consistency_check",
    "L6": "test_follower_commits_only_up_to_the_last_new_entry",
    "L7": "test_match_index_is_reset_after_each_election",
    "L9": "test_acknowledgement_is_sent_only_after_fsync",
    "L10": "test_a_leader_does_not_count_itself_before_its_disk_has_the_entry",
    "L11": "test_match_index_never_decreases",
    "R1": "test_a_read_waits_for_a_majority_to_confirm_the_leader",
    "R2": "test_a_read_waits_for_the_first_commit_of_the_term",
    "R5": "test_a_pause_ends_a_lease",
    "R7": "test_restarted_member_grants_no_vote_for_an_election_timeout",
    "S1": "test_entries_after_a_matching_snapshot_are_kept",
    "S4": "test_a_snapshot_replaces_log_and_state_machine",
    "M1": "test_the_next_change_waits_until_this_one_is_committed",
    "M2": "test_change_is_refused_until_an_entry_of_the_current_term_is_committed",
    "M3": "test_change_takes_effect_when_it_is_appended",
    "M5": "test_removed_leader_steps_down_once_its_removal_is_committed",
    "M6": "test_removed_server_gets_a_removed_notice",
    "M8": "test_a_target_that_lacks_entries_gets_them_first",
}
"""Catalogue id of a bug in the core -> a test that fails on that mutant."""


def cases(function):
    """Yield the parametrized arguments of a test, without the core."""
    choices = []
    for mark in getattr(function, "pytestmark", []):
        if mark.name == "parametrize":
            names = mark.args[0].split(",") if isinstance(mark.args[0], str) else mark.args[0]
            rows = [getattr(row, "values", row if names[1:] else (row,)) for row in mark.args[1]]
            choices.append([dict(zip(names, row, strict=True)) for row in rows])
    for chosen in product(*choices):
        yield {name: value for case in chosen for name, value in case.items()}


def fails(function, *arguments, **options):
    try:
        function(*arguments, **options)
    except AssertionError, pytest.fail.Exception:
        return True
    return False


def fails_property(name, core):
    return any(fails(PROPERTIES[name], make=core, **case) for case in cases(PROPERTIES[name]))


def check_scenario(path, core):
    text = path.read_text(encoding="utf-8")
    assert perform(text, core) == text


def check_schedule(seed, core):
    lease_reads = seed % 4 == 3
    schedule = Schedule(1 + seed % 5, slow_disks=seed % 3 > 0, seed=seed, make=core, lease_reads=lease_reads)
    play(schedule, random_choices(Random(seed), 300))


def is_caught(core, seeds):
    scenarios = sorted(Path(__file__).with_name("scenarios").glob("*.txt"))
    return (
        any(fails(check_scenario, path, core) for path in scenarios)
        or any(fails_property(name, core) for name in PROPERTIES)
        or any(fails(check_schedule, seed, core) for seed in range(seeds))
    )


@pytest.mark.parametrize("name", CATALOGUE)
def test_mutant_of_the_catalogue_fails_its_property(name):
    assert fails_property(FOUND_BY[name], CATALOGUE[name])


@pytest.mark.slow
@pytest.mark.parametrize("name", FURTHER)
def test_further_mutant_is_caught(name):
    assert is_caught(FURTHER[name], seeds=100)


@pytest.mark.long
def test_reference_core_passes_the_same_search():
    assert not is_caught(Raft, seeds=100)
