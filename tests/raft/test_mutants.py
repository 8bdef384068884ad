"""Every mutant of the core is caught by a scripted scenario, a random schedule or a claim.

``python -m tests.tools.matrix`` prints which test catches which mutant.
"""

import pytest

from raftkv.raft.core import Raft
from tests.raft.claims import ELSEWHERE
from tests.raft.mutants import CATALOGUE, FURTHER, L1
from tests.tools.matrix import SEEDS, failing_claims, failing_schedule, failing_stories, main

pytestmark = pytest.mark.slow

FIRST = 20
"""Random schedules to try before the claims. They take about as long as all claims together."""


LISTED = [pytest.param(mutant, marks=pytest.mark.long) for mutant in CATALOGUE.values()]
"""Mutants that ``test_claims.py`` already shows to fail a claim."""


@pytest.mark.parametrize("mutant", [*LISTED, *FURTHER.values()], ids=lambda core: core.__name__)
def test_mutant_is_caught(mutant: type[Raft]) -> None:
    assert (
        next(failing_stories(mutant), None)
        or failing_schedule(mutant, range(FIRST))
        or failing_claims(mutant.__name__)
        or failing_schedule(mutant, range(FIRST, SEEDS))
    ), f"survived: {mutant.__doc__}"


def test_reference_core_passes_the_same_search(long: bool) -> None:
    assert list(failing_stories(Raft)) == []
    assert failing_schedule(Raft, range(SEEDS if long else FIRST)) is None


def test_table_names_the_claim_that_catches_a_mutant(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["L1"]) == 0
    printed = capsys.readouterr().out
    assert "test_an_entry_of_an_older_term_is_not_committed_by_counting" in printed
    assert printed.endswith("survivors: 0\n")


def test_full_table_lists_mutants_outside_the_core(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A survivor makes the exit status 1."""
    monkeypatch.setattr("tests.tools.matrix.CATALOGUE", {"L1": L1})
    monkeypatch.setattr("tests.tools.matrix.FURTHER", {})
    monkeypatch.setattr("tests.tools.matrix.found_by", lambda name: [])
    assert main([]) == 1
    printed = capsys.readouterr().out
    assert "found by 0: NONE" in printed and printed.endswith("survivors: 1\n")
    for name, _, where in ELSEWHERE:
        assert f"\n{name} " in printed and where in printed
