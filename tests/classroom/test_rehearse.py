"""The reference implementation passes the cases of an exercise."""

import pytest

from raftkv.classroom.rehearse import main


@pytest.mark.parametrize(("number", "output"), [(2, "n2 votes for n1 in term 2"), (7, "recovery keeps")])
def test_rehearse_passes_and_prints_the_output(
    number: int, output: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(number) == 0
    assert output in capsys.readouterr().out
