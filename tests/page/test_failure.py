"""The failure page of an exercise in a real browser."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from raftkv.classroom.answer import load
from raftkv.classroom.drawing import drawings
from raftkv.classroom.exercise import Effort, lessons
from raftkv.classroom.page import page as failure_page
from tests.page.course import assert_servers_apart
from tests.page.tab import assert_on_first_screen

pytestmark = pytest.mark.e2e

WRONG = Path(__file__).parents[1] / "classroom" / "wrong" / "06" / "counts_older_terms.py"


def test_failure_opens_on_its_picture_and_both_runs_step_together(show):
    lesson, answer = lessons()[6], load(WRONG)
    card = lesson.exercise.check(answer, Effort())
    page = show(failure_page(card, "Exercise 6", drawings(lesson, answer, card), WRONG.read_text()))
    assert_on_first_screen(page, "#verdict", "#stage", "#reference", "#logs-legend")
    expect(page.locator("#verdict strong")).to_contain_text("only for entries of its current term")
    expect(page.locator("#verdict code")).to_have_text("return max(self.commit_index, index)")
    expect(page.locator("#stage [data-log=n1] .offending")).to_have_attribute("data-index", "2")
    expect(page.locator("#stage [data-log=n1] .committed")).to_have_count(2)
    expect(page.locator("#reference [data-log=n1] .committed")).to_have_count(1)
    for key, leaders in (("ArrowLeft", 1), ("Home", 0)):
        page.keyboard.press(key)
        expect(page.locator(".offending")).to_have_count(0)
        for run in ("#stage", "#reference"):
            expect(page.locator(f"{run} .is-leader")).to_have_count(leaders)
            expect(page.locator(f"{run} [data-log=n1] .committed")).to_have_count(1)
    page.get_by_role("button", name="failing step").click()
    expect(page.locator(".offending")).to_have_count(1)
    expect(page.locator("#report li")).to_have_count(len(card.steps))
    page.locator("#stage").evaluate("stage => { stage.style.display = 'none' }")
    page.keyboard.press("Home")  # without room, as in a frame that is being closed, it logs no error
    expect(page.locator(".offending")).to_have_count(0)
    # A frame can get its size after the first drawing, and without a resize event.
    page.locator("#stage").evaluate("stage => { stage.style.display = '' }")
    assert_servers_apart(page.locator("#stage .members"))
