"""Every case gets the same responses from etcd and from raftkv."""

from pathlib import Path

import pytest

from tests.differential import sections
from tests.differential.reference import ETCD, etcd_for
from tests.differential.report import TALLY, differences
from tests.differential.steps import SHARED, Case
from tests.differential.systems import Pair, pair, transcripts
from tests.e2e.members import RAFTKV

pytestmark = pytest.mark.e2e

CASES = dict(sections.named(sections.ALL))


@pytest.mark.parametrize("name", [name for name, one in CASES.items() if one.where == SHARED])
def test_case_matches_etcd(name: str, request: pytest.FixtureRequest) -> None:
    check(request.getfixturevalue("shared" if etcd_for(CASES[name]) == ETCD else "packaged"), CASES[name])


@pytest.mark.parametrize("name", [name for name, one in CASES.items() if one.where != SHARED])
def test_case_on_fresh_members_matches_etcd(name: str, tmp_path: Path) -> None:
    with pair(tmp_path / "pair", (etcd_for(CASES[name]), RAFTKV), flags=CASES[name].flags) as fresh:
        check(fresh, CASES[name])


def check(where: Pair, one: Case) -> None:
    TALLY.cases += 1
    found = differences(one, *transcripts(where, one))
    if found:
        pytest.fail(found, pytrace=False)
    TALLY.same += 1
    TALLY.known += bool(one.ours)
