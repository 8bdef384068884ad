"""etcd's own end-to-end tests give the expected results, and the manual reports those."""

import pytest

from tests.cli.command import ROOT
from tests.differential.etcd_suite import EXPECTED, Suite, missing_requirement

pytestmark = pytest.mark.extra


@pytest.mark.e2e
@pytest.mark.long
def test_results_are_as_expected():
    if missing := missing_requirement():
        pytest.skip(f"etcd's tests need {missing}")
    suite = Suite()
    suite.build()
    assert suite.surprises() == []


def test_the_manual_gives_the_count():
    page = (ROOT / "docs/reference/compatibility.md").read_text(encoding="utf-8")
    failed = [test for group in EXPECTED["failed"] for test in group["tests"]]
    counted = EXPECTED["tests"] - sum(len(group["tests"]) for group in EXPECTED["skipped"])
    assert f"{counted - len(failed)} of the {counted} " in page
