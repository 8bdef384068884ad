"""Mutants, the mutation search and its reports. ``raftkv sim mutants`` runs the complete search."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from raftkv.cli.main import main
from raftkv.errors import ConfigError
from raftkv.lab.mutants import report
from raftkv.lab.mutants.catalogue import BY_ID, CATALOGUE, HELD_OUT, REVIEW, mutant_named
from raftkv.lab.mutants.mutant import Mutant, Patch, installed
from raftkv.lab.mutants.search import MutantResults, Search, SearchResult, search
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.search.generate import generate_scenario, profile_named
from raftkv.raft.core import Raft
from raftkv.raft.quorum import majority

PAGE = Path(__file__).parents[3] / "docs" / "reports" / "mutants.md"

QUICK = ("E2", "E11", "L9", "L10", "L11", "K1", "T7", "Z4", "Z5")
"""Mutants that the first few seeds catch within seconds."""

BEYOND = {"W1": 18, "W2": 12}
"""Mutants that need the ``beyond`` profile, with the first seed that catches each."""


@pytest.mark.parametrize("mutant", BY_ID.values(), ids=lambda mutant: mutant.id)
def test_mutant_patches_something_and_is_fully_undone(mutant: Mutant) -> None:
    changed: list[tuple[object, str, object]] = []

    class Noting(Patch):
        def set(self, owner: object, name: str, value: object) -> None:
            changed.append((owner, name, vars(owner)[name]))
            super().set(owner, name, value)

    patch = Noting()
    mutant.apply(patch)
    assert changed
    assert any(vars(owner)[name] is not before for owner, name, before in changed)
    patch.restore()
    for owner, name, before in changed:
        assert vars(owner)[name] is before


@pytest.mark.parametrize("name", QUICK)
def test_easy_mutant_is_caught_within_a_few_seeds(name: str) -> None:
    found = search(Search(name, 0, 4, 60.0))
    assert found.check, f"{name} was not found in {found.seeds} seeds"
    assert found.is_expected_check, f"{name} was found by {found.check}: {found.detail}"


@pytest.mark.parametrize("name", BEYOND)
def test_beyond_profile_catches_the_mutant_as_wrong_data(name: str) -> None:
    with installed(mutant_named(name)):
        results = (
            run_scenario(generate_scenario(seed, profile_named("beyond"))) for seed in range(BEYOND[name], 40)
        )
        found = next(result for result in results if not result.passed)
    # A healthy member that rejects its own log has received corrupt entries. A member that mistakes a corrupt
    # log for a shorter one lacks entries that it acknowledged.
    rules = ("rule committed_is_the_same", "rule restart_recovers", "rule match_is_durable")
    assert found.check in (*rules, "refused start")


def test_search_is_deterministic() -> None:
    """This makes the seeds in the table reproducible."""
    first, second = (search(Search("E11", 0, 1, 60.0)) for _ in range(2))
    assert (first.seed, first.check, first.detail) == (second.seed, second.check, second.detail)


def test_mutant_is_removed_after_an_exception() -> None:
    before = vars(Raft)["grant_vote"]
    with pytest.raises(ZeroDivisionError), installed(mutant_named("E1")):
        raise ZeroDivisionError
    assert vars(Raft)["grant_vote"] is before


def test_patching_a_missing_attribute_fails() -> None:
    """A mutant of renamed code must be an error, not a mutant that does nothing."""
    with pytest.raises(AttributeError, match=r"cannot patch Raft\.such_rule"):
        Patch().set(Raft, "such_rule", majority)


def test_unknown_mutant_is_rejected() -> None:
    with pytest.raises(ConfigError, match="unknown mutant 'E99'"):
        mutant_named("E99")


def _found(first: int, seeds: int, check: str) -> SearchResult:
    return SearchResult("E1", first, seeds, 1.0, first + seeds - 1, check, "seen")


def test_results_are_judged_by_median_seeds_and_expected_checks() -> None:
    searches = [_found(0, 3, "rule vote_stays"), _found(100, 30, "rule vote_stays"), _found(200, 40, "")]
    one = MutantResults("E1", searches)
    assert (one.is_found, one.is_expected_check, one.median_seeds, one.is_within_budget) == (
        True,
        True,
        30,
        False,
    )
    short = [_found(0, 3, "rule vote_stays"), _found(100, 15, "rule vote_stays"), _found(200, 9, "")]
    assert MutantResults("E1", short).median_seeds == 15, "an unsuccessful search counts as the longest"
    assert (
        MutantResults(
            "E1", [_found(0, 3, "rule vote_stays"), _found(1, 9, ""), _found(2, 7, "")]
        ).median_seeds
        == 8
    )
    assert not MutantResults("E1", [_found(0, 3, "bounds")]).is_expected_check
    assert not MutantResults("E1", [_found(0, 3, ""), _found(100, 3, "")]).is_found


def test_of_its_row_is_null_when_no_check_failed() -> None:
    output = {check: report.as_object(MutantResults("E1", [_found(0, 3, check)])) for check in ("", "bounds")}
    assert (output[""]["found"], output[""]["of_its_row"]) == (False, None)
    assert output["bounds"]["of_its_row"] is False


def test_saved_results_are_read_back_into_the_page(tmp_path: Path) -> None:
    """A later line replaces an earlier one about the same search."""
    kept = [MutantResults("E1", [_found(0, 9, "")]), MutantResults("E1", [_found(0, 4, "rule vote_stays")])]
    lines = tmp_path / "results.jsonl"
    lines.write_text("".join(f"{json.dumps(report.as_object(one))}\n" for one in kept))
    table = tmp_path / "mutants.md"
    assert main(["sim", "mutants", "--read", str(lines), "--table", str(table)]) == 0
    rows = [row for row in table.read_text().splitlines() if row.startswith(("| E1 ", "| L1 "))]
    assert "| 4 | 1 of 1 | 1 | rule vote_stays | yes | 3 |" in rows[0]
    assert "not searched yet" in rows[1]
    assert "| E | 1 | 1 | 1 | 4 |  |" in table.read_text()


def test_page_has_every_mutant_and_new_results_change_only_their_rows() -> None:
    kept = PAGE.read_text(encoding="utf-8")
    assert report.page({}, kept) == kept, (
        "raftkv sim mutants --read /dev/null --table docs/reports/mutants.md"
    )
    rows = {line.split(" | ")[0].removeprefix("| ") for line in kept.splitlines()}
    assert rows >= {*BY_ID, *(row.id for row in report.HARNESS)}
    updated = report.page({"E1": MutantResults("E1", [_found(0, 21, "rule vote_stays")])}, kept)
    changed = [line for line in updated.splitlines() if line not in kept.splitlines()]
    assert [line.split(" | ")[:4] for line in changed] == [
        ["| E1", BY_ID["E1"].text, "E", "21"],
        ["| E", "18", "18", "17"],
    ]


def test_stale_seed_is_replaced_by_one_that_exposes_the_mutant(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The rest of its row is kept."""
    table = tmp_path / "mutants.md"
    kept = {
        name: MutantResults(name, [replace(_found(0, 4, "bounds"), mutant=name)]) for name in ("E2", "E11")
    }
    table.write_text(report.page(kept))
    assert report.seeds_on(table.read_text()) == {"E2": 3, "E11": 3}
    assert main(["sim", "mutants", "--again", str(table), "--only", "E2"]) == 0
    assert "E2   3 still fails: rule sent_term_is_durable" in capsys.readouterr().out
    moved = SearchResult("E11", 3, 3, 1.0, 5, "rule pre_vote_changes_nothing", "seen")
    assert report.describe_replay(moved) == "replaced by 5: rule pre_vote_changes_nothing"
    text = report.with_seed(moved, table.read_text())
    assert "| 4 | 1 of 1 | 1 | bounds, rule pre_vote_changes_nothing | no | 5 |" in text
    gone = SearchResult("E11", 3, 7, 1.0)
    assert report.describe_replay(gone) == "no longer exposes the mutant, nor do the next 6 seeds"
    assert report.seeds_on(report.with_seed(gone, text)) == {"E2": 3}
    assert main(["sim", "mutants", "--again", str(table), "--only", "E1"]) == 2


def test_first_failure_is_shrunk_and_timed_separately() -> None:
    found = search(Search("L9", 0, 1, 60.0, shrink=20.0))
    assert found.check and 0 < found.lines <= 25 and found.shrink_seconds > 0
    assert f"; {found.lines} lines after" in report.line(MutantResults("L9", [found]))


def test_command_searches_for_one_mutant_and_names_the_check(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sim", "mutants", "--only", "L9", "--searches", "1"]) == 0
    assert "rule acknowledged_is_durable" in capsys.readouterr().out


def test_replay_with_a_mutant_reproduces_its_failure(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sim", "replay", "0", "--mutant", "L9"]) == 1
    output = capsys.readouterr().out
    assert "rule acknowledged_is_durable" in output
    assert "replay it: raftkv sim replay 0 --mutant L9\n" in output


def test_ids_are_unique() -> None:
    assert len(BY_ID) == len(CATALOGUE) + len(HELD_OUT) + len(REVIEW)
