"""What an exercise expects is what raftkv's own code does."""

import pytest

from raftkv.classroom.rehearse import main


@pytest.mark.parametrize(
    ("number", "told"), [(2, "n2 votes for n1 in term 2"), (7, "recovery raises Damaged")]
)
def test_raftkvs_own_code_does_what_the_cases_expect(
    number: int, told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(number) == 0
    assert told in capsys.readouterr().out
