"""The generated report on attacks."""

from collections import Counter
from pathlib import Path

import pytest

from tests.tools.attack import page
from tests.tools.attack.attacks import PREPARE
from tests.tools.attack.honest import Served
from tests.tools.attack.measure import AttackStats, Round, summary
from tests.tools.attack.page import ATTACKS, PAGE, missed, rows_of, write_page


def served(answers: int, **errors: int) -> Served:
    return Served(answers, 2.0, Counter(errors))


def test_page_is_up_to_date() -> None:
    text = PAGE.read_text(encoding="utf-8")
    assert text == page.page(rows_of(text)), "python -m tests.tools.attack --write"
    assert rows_of(text).keys() == ATTACKS.keys()


def test_share_is_the_median_of_the_rounds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page, "PAGE", tmp_path / "page.md")
    rounds = [Round(AttackStats(10, 2.0, 0.5), served(kept), served(100)) for kept in (10, 50, 90)]
    result = summary("json", rounds, leader_stayed=True, memory=100, bound=600)
    assert (result.share, result.rate, missed(result)) == (0.5, 5.0, [])
    write_page(result)
    write_page(result._replace(rate=7.0))
    assert rows_of(page.PAGE.read_text(encoding="utf-8")) == {
        "json": "7 | 0.50 | stayed | 100 of 600 | 50% | none | 6"
    }


def test_each_goal_can_be_missed() -> None:
    rounds = [Round(AttackStats(10, 2.0, 0.5), served(39, gone=2), served(100))]
    result = summary("json", rounds, leader_stayed=False, memory=601, bound=600)
    assert len(missed(result)) == 4


def test_every_attack_has_a_description() -> None:
    assert PREPARE.keys() - {"nothing"} == ATTACKS.keys()
