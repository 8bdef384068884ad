"""Users, roles and tokens behave the same on etcd and on raftkv."""

from pathlib import Path

import pytest

from tests.differential.cases import auth
from tests.differential.report import differences
from tests.differential.systems import pair, transcripts

pytestmark = pytest.mark.e2e

LINES = auth.LINES


@pytest.mark.parametrize(
    "name", ["management", "rights", "edges of rights", "changes meanwhile", "signed tokens", "every call"]
)
def test_auth_case_matches_etcd(name: str, tmp_path: Path) -> None:
    one = auth.cases(tmp_path)[name]
    with pair(tmp_path / "pair", flags=one.flags) as both:
        found = differences(one, *transcripts(both, one))
    if found:
        pytest.fail(found, pytrace=False)
