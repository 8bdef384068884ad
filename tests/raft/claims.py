"""Generates docs/reports/claims.md from the tests: ``python -m tests.raft.claims --write``.

The page lists the tested statements of the thesis by section, and the catalogue of bugs with the test that
catches each. Without ``--write``, the command exits with status 1 if the page is out of date.
"""

import inspect
import re
import sys
from collections.abc import Callable, Iterator
from itertools import groupby
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from tests.raft import test_paper, test_paper_leadership, test_paper_membership, test_paper_snapshots
from tests.raft.mutants import CATALOGUE

MODULES = (test_paper, test_paper_leadership, test_paper_membership, test_paper_snapshots)
PAGE = Path(__file__).parents[2] / "docs" / "reports" / "claims.md"
SENTENCE = re.compile(r"(?P<where>(?:§|Figure|No section)[^:]*): (?P<says>.+)", re.S)
NUMBER = re.compile(r"§(\d+(?:\.\d+)*)")


class Claim(NamedTuple):
    """One test of ``test_paper*.py``."""

    name: str
    where: str
    """The place that its docstring cites, such as ``§6.4 step 1``."""
    says: str
    parts: tuple[str, ...]
    """The optional features that it needs. It is skipped for a core without them."""

    @property
    def section(self) -> tuple[int, ...]:
        """The first cited section, as a sort key.

        Figure 3.1 starts its chapter, and uncited limits come last.
        """
        found = NUMBER.search(self.where)
        if found is not None:
            return tuple(map(int, found[1].split(".")))
        return (3, 1) if self.where.startswith("Figure") else (99,)


def claims() -> list[Claim]:
    """Return all claims, in the order of the files."""
    return [claim for module in MODULES for claim in claims_in(module)]


def claims_in(module: ModuleType) -> Iterator[Claim]:
    for name, function in vars(module).items():
        if name.startswith("test_"):
            found = SENTENCE.fullmatch(inspect.getdoc(function) or "")
            assert found is not None, f"the docstring of {name} must start with a citation and a colon"
            says = " ".join(found["says"].split())
            yield Claim(name, found["where"], says, tuple(sorted(parts_needed(module, function))))


def parts_needed(module: ModuleType, function: Callable[..., None]) -> set[str]:
    """Return the features that a test needs, according to its own markers and those of its module."""
    marks: list[Any] = [*getattr(function, "pytestmark", [])]
    whole = getattr(module, "pytestmark", [])
    marks += whole if isinstance(whole, list) else [whole]
    return {part.value for mark in marks if mark.name == "needs" for part in mark.args}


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

BUG_SHOWS = "tests/raft/test_random_moments.py: test_check_fails_on_its_mutant"
LEASE_FORGETS = "tests/raft/test_lease_drift.py: test_lease_bugs_are_detected_without_clock_drift"
ALSO_FOUND_BY = {
    "R5": LEASE_FORGETS,
    "R7": LEASE_FORGETS,
    "S4": BUG_SHOWS,
    "M6": BUG_SHOWS,
    "M8": BUG_SHOWS,
}
"""Bugs that scenarios and schedules rarely trigger -> a test of another kind that also catches them."""

CRASH = "tests/server/storage/test_crash.py: test_power_loss_at_any_io_call_recovers_what_was_acknowledged"
REPLAYED = "tests/server/state/test_snapshot_view.py: test_snapshots_of_random_runs_equal_a_replay"
TRUE_EVENTS = "tests/server/state/watch/test_model.py: test_every_watcher_receives_its_changes_in_order"

ELSEWHERE = [
    ("E4", "term and vote are stored by two separate writes", CRASH),
    (
        "R4",
        "a read is served before its index is applied",
        "tests/server/node/test_read_index.py: test_a_read_waits_for_its_index_to_be_applied",
    ),
    (
        "W1",
        "checksums are not verified",
        "tests/server/storage/test_damage.py: test_bit_flip_is_refused_unless_it_is_in_the_last_batch",
    ),
    (
        "W2",
        "corruption inside the WAL is mistaken for its end",
        "tests/server/storage/test_damage.py: "
        "test_zeroed_bytes_are_refused_unless_they_are_in_the_last_batch",
    ),
    (
        "W3",
        "a torn tail prevents a member from starting",
        "tests/server/storage/test_damage.py: test_every_prefix_of_the_last_batch_is_a_torn_tail",
    ),
    ("W4", "the name of a new segment is not made durable", CRASH),
    (
        "W6",
        "a failed fsync is treated as a success",
        "tests/server/storage/test_disk.py: test_after_a_failed_sync_every_call_on_the_file_fails",
    ),
    (
        "S5",
        "a snapshot omits the deduplication table",
        "tests/server/state/test_snapshot_view.py: "
        "test_a_request_applied_before_a_snapshot_is_a_duplicate_after_it",
    ),
    (
        "S6",
        "a snapshot omits leases or the compact revision",
        "tests/server/state/test_snapshot_view.py: test_the_compact_revision_survives_a_snapshot",
    ),
    (
        "S7",
        "the revision is reset after a restore",
        "tests/server/state/test_snapshot_view.py: test_the_next_write_after_a_load_gets_the_next_revision",
    ),
    (
        "S8",
        "a snapshot file is renamed before it is durable",
        "tests/server/storage/test_snapshot_crash.py: test_a_crash_at_every_call_leaves_only_whole_snapshots",
    ),
    ("S9", "a snapshot mixes two states", REPLAYED),
    ("A1", "the applied index and the data differ on disk", REPLAYED),
    (
        "A2",
        "applying an entry is not deterministic",
        "tests/server/state/test_machine.py: test_the_same_entries_give_the_same_digest",
    ),
    (
        "A4",
        "a retried request is applied twice",
        "tests/server/state/test_machine.py: test_a_duplicate_has_no_effect_and_no_response",
    ),
    (
        "A5",
        "a client gets the result of another client's entry",
        "tests/server/node/test_node.py: test_proposals_of_a_deposed_leader_apply_exactly_once",
    ),
    (
        "A6",
        "a timeout is reported as a failure",
        "tests/server/node/test_node.py: test_isolated_leader_times_out_with_unknown_outcome",
    ),
    (
        "K1",
        "a transaction compares one state and changes another",
        "tests/server/state/mvcc/test_txn.py: test_all_compares_must_hold",
    ),
    (
        "K3",
        "deletions miscount revisions or versions",
        "tests/server/state/mvcc/test_write_txn.py: test_a_put_after_a_delete_starts_at_version_1",
    ),
    (
        "K4",
        "an old revision shows newer data",
        "tests/server/state/mvcc/test_range.py: "
        "test_a_read_at_an_old_revision_has_the_current_revision_in_its_header",
    ),
    (
        "K5",
        "compaction removes a version that is still needed",
        "tests/server/state/mvcc/test_compaction.py: "
        "test_the_newest_version_at_or_below_the_revision_is_kept_and_all_above",
    ),
    ("T1", "events are lost when a watcher catches up", TRUE_EVENTS),
    (
        "T2",
        "events are repeated after a reconnect",
        "tests/client/test_subscription.py: test_stream_cut_at_any_byte_resumes_on_another_member",
    ),
    (
        "T4",
        "a progress notification overtakes events",
        "tests/server/service/test_watch.py: test_progress_follows_the_events_that_it_covers",
    ),
    (
        "T5",
        "a watch from a future revision gets earlier events",
        "tests/server/state/watch/test_watchers.py: test_a_future_start_is_waited_for",
    ),
    (
        "T7",
        "a watch from a compacted revision gets no error",
        "tests/server/service/test_watch.py: test_a_compacted_start_creates_the_watch_and_then_cancels_it",
    ),
    (
        "T8",
        "a watch delivers uncommitted changes",
        "tests/server/node/test_watch.py: test_thousand_watchers_get_the_right_events_across_a_leader_crash",
    ),
    (
        "Z1",
        "a new leader expires leases too early",
        "tests/server/node/test_leases.py: test_new_leader_grants_the_full_ttl_again",
    ),
    (
        "Z2",
        "a deposed leader revokes a lease",
        "tests/server/node/test_leases.py: test_a_deposed_leader_neither_keeps_alive_nor_revokes",
    ),
    (
        "Z4",
        "a follower expires leases by its own clock",
        "tests/server/node/test_leases.py: test_lease_and_its_keys_expire_in_one_revision_on_every_member",
    ),
    (
        "Z5",
        "a lock is granted to a client whose lease has expired",
        "tests/server/service/test_concurrency.py: test_a_waiter_whose_lease_ends_does_not_acquire",
    ),
    (
        "N2",
        "one slow peer blocks all the others",
        "tests/server/peer/test_transport.py: test_blocked_peer_delays_no_other_and_takes_bounded_memory",
    ),
]
"""Bugs outside the core: catalogue id, description, and the test that catches it."""

PREFACE = """\
# Tested properties of the core

`python -m tests.raft.claims --write` generates this page from the tests. Section numbers refer to D. Ongaro,
*Consensus: Bridging Theory and Practice* (2014). A test is skipped for a core that lacks its parts.

`python -m tests.tools.matrix` injects each known bug into the core and prints the tests that fail.
`python -m tests.tools.matrix --claims` prints, for each test, the faulty variants of the core that fail it.
"""


def page() -> str:
    """Return the whole page."""
    return "\n".join([PREFACE, *sections(), *catalogue()]) + "\n"


def sections() -> Iterator[str]:
    ordered = sorted(claims(), key=lambda claim: claim.section)
    yield f"{len(ordered)} claims.\n"
    for section, group in groupby(ordered, key=lambda claim: claim.section):
        number = ".".join(map(str, section))
        yield f"## {'Without a section' if section == (99,) else f'Section {number}'}\n"
        yield "| where | claim | test | parts |\n|---|---|---|---|"
        for claim in group:
            yield f"| {claim.where} | {claim.says} | `{claim.name}` | {', '.join(claim.parts)} |"
        yield ""


def catalogue() -> Iterator[str]:
    yield "## Known bugs in the core\n"
    yield "Each is a mutant of the core, on which the listed tests fail.\n"
    yield "| bug | what is wrong | test |\n|---|---|---|"
    for name, test in FOUND_BY.items():
        also = f"; {ALSO_FOUND_BY[name]}" if name in ALSO_FOUND_BY else ""
        yield f"| {name} | {' '.join((CATALOGUE[name].__doc__ or '').split())} | `{test}`{also} |"
    yield "\n## Known bugs outside the core\n"
    yield "| bug | what is wrong | where it is found |\n|---|---|---|"
    for name, what, where in ELSEWHERE:
        yield f"| {name} | {what} | {where} |"


def main(arguments: list[str]) -> int:
    """Write the page, or report whether it is current."""
    if arguments == ["--write"]:
        PAGE.write_text(page(), encoding="utf-8")
        return 0
    current = PAGE.exists() and PAGE.read_text(encoding="utf-8") == page()
    sys.stdout.write(f"{PAGE.name} is {'current' if current else 'out of date'}\n")
    return 0 if current else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
