"""The playground's saved runs: what becomes one, and that no action loses one."""

import pytest
from playwright.sync_api import expect

from tests.classroom.answers import COUNTS_OLD_TERMS
from tests.page.course import click, link_to, open_tab, settle, shared_script, store, stored, type_all, visit
from tests.page.tab import PROJECTOR

pytestmark = pytest.mark.e2e

ELECTED = ["cluster 3", "timeout n1", "stabilize"]
MINE = [*ELECTED, "propose n1 mine=1", "heal"]


@pytest.fixture(scope="module")
def tab_with_python(browser, course_url):
    with browser.new_context(viewport=PROJECTOR, reduced_motion="reduce") as context:
        yield open_tab(context, course_url)


@pytest.fixture
def page(tab_with_python):
    """A tab in which the reader has made the run ``MINE``, and no other."""
    page = tab_with_python
    look_at(page, link_to("raftkv", ELECTED))
    page.evaluate("localStorage.clear()")
    write(page, "mine=1")
    click(page, "Heal all links")
    settle(page)
    yield page
    assert page.errors == []


def look_at(page, address):
    visit(page, address)
    settle(page)


def write(page, command):
    page.fill("#command", command)
    click(page, "Write")
    settle(page)


def saved_scripts(page):
    return [run["script"] for run in stored(page, "playground")]


def return_to(page, *texts):
    """Choose the saved run that has these texts."""
    click(page, "Saved runs")
    item = page.locator("#run-list button")
    for text in texts:
        item = item.filter(has_text=text)
    item.click()
    settle(page)


def test_looking_saves_nothing_and_the_playground_returns_to_the_readers_run(page, course_url):
    for number in range(12):
        look_at(page, link_to("raftkv", [*ELECTED, f"propose n1 theirs={number}"]))
        page.click("#forward")
    look_at(page, "play/scenario/figure-8/3")
    assert saved_scripts(page) == [MINE]
    look_at(page, "play")
    assert shared_script(page) == MINE
    with open_tab(page.context, f"{course_url}#play") as other:
        assert shared_script(other) == MINE
    assert saved_scripts(page) == [MINE]


def move_at_an_earlier_step(page):
    page.click("#back")
    page.click("#back")
    write(page, "other=1")
    expect(page.locator("#notice")).to_contain_text("Saved runs")


def use_code_that_stops_early(page):
    visit(page, "write/6")
    type_all(page, COUNTS_OLD_TERMS.partition("return")[0] + "return 1 // 0")
    click(page, "Use my code")
    expect(page.locator("#invariants")).to_contain_text("ZeroDivisionError")


def begin_a_new_run(page):
    click(page, "New run")
    write(page, "other=1")


def move_in_many_links(page):
    for number in range(12):
        look_at(page, link_to("raftkv", ELECTED))
        write(page, f"other={number}")


@pytest.mark.parametrize(
    "replace", [move_at_an_earlier_step, use_code_that_stops_early, begin_a_new_run, move_in_many_links]
)
def test_a_run_that_was_replaced_is_in_the_list_with_all_its_steps(page, replace):
    replace(page)
    return_to(page, "mine=1", "PreVote")
    page.get_by_label("Rewind").press("End")
    assert shared_script(page) == MINE
    expect(page.locator("#core")).to_have_value("raftkv")


def test_a_run_that_goes_on_stays_one_run_and_outlasts_a_reload_after_a_return(page):
    write(page, "more=1")
    move_at_an_earlier_step(page)
    assert saved_scripts(page) == [[*MINE[:-1], "propose n1 other=1"], [*MINE, "propose n1 more=1"]]
    return_to(page, "more=1")
    page.reload()
    page.wait_for_selector("#play-view .member")
    page.get_by_label("Rewind").press("End")
    assert shared_script(page) == [*MINE, "propose n1 more=1"]


def test_when_the_runs_fill_their_space_the_oldest_gives_way_with_a_notice(page):
    large = [{"id": name, "core": "paper", "script": ["cluster 3", name * 499_900]} for name in "ab"]
    store(page, "playground", large)
    write(page, "more=1")
    expect(page.locator("#notice")).to_contain_text("deleted")
    assert [run["id"] for run in stored(page, "playground")[1:]] == ["a"]
