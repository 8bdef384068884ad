"""A visitor's first minute: the front page and the first screens, mostly before Python has loaded."""

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from tests.page.course import (
    PHONE,
    START_MILLISECONDS,
    click,
    hidden_parts,
    make_move,
    page_without_python,
    visit,
)
from tests.page.tab import PROJECTOR

pytestmark = pytest.mark.e2e


def click_server(page, server, mood):
    page.click(f"#front-cluster [data-member={server}] .target")
    expect(page.locator("#front-cluster")).to_have_attribute("data-mood", mood, timeout=START_MILLISECONDS)


@pytest.mark.parametrize(("viewport", "motion"), [(PROJECTOR, "no-preference"), (PHONE, "reduce")])
def test_a_visitor_stops_a_cluster_and_loses_a_write_without_python(browser, course_url, viewport, motion):
    with page_without_python(browser, viewport=viewport, reduced_motion=motion) as page:
        page.goto(course_url)
        expect(page.locator("#path summary")).to_have_count(2)
        expect(page.locator("#front-view a[href^='#learn']:visible")).to_have_count(1)
        assert hidden_parts(page, "#front-caption", "#front-cluster .body", "#begin") == []
        for server, mood, down in (("n1", "working", 1), ("n2", "stopped", 2), ("n1", "working", 1)):
            click_server(page, server, mood)
            expect(page.locator("#front-cluster .is-off")).to_have_count(down)
        expect(page.locator("#front-caption")).to_contain_text("chapter 1")
        page.click("#begin")
        make_move(page, "n1", "Cut off from the others")
        make_move(page, "", "Write x=2")
        make_move(page, "", "Let time pass")
        expect(page.locator("#lesson .won")).to_be_visible()
        expect(page.locator("#requests.is-misled")).to_contain_text("x=2")
        expect(page.locator("#requests")).to_have_css(
            "animation-name", "none" if motion == "reduce" else "shake"
        )


def test_python_continues_the_front_pages_run_where_the_recording_ends(course_page):
    visit(course_page, "")
    for server in ("n1", "n1", "n2", "n2", "n3", "n3"):
        click_server(course_page, server, "working")
    for server in ("n1", "n2", "n3"):
        entries = course_page.locator(f"#front-cluster [data-log={server}] .slot .label")
        expect(entries).to_have_text(["x=1", "x=2", "x=3", "x=4"])
    click(course_page, "Start over")
    expect(entries).to_have_text(["x=1"])


def test_the_picture_highlights_what_the_steps_sentence_names(course_page):
    visit(course_page, "learn/one-server/1")
    named = course_page.locator("#learn-cluster [data-named] :is(.name, .label)")
    for button, names in (("next", ["n1", "x=1"]), ("next", ["y=7"]), ("back", ["n1", "x=1"]), ("back", [])):
        course_page.click(f"#learn-{button}")
        expect(course_page.locator("#learn-caption mark")).to_have_text(names)
        expect(named).to_have_text(names)


def test_the_prompt_mentions_lines_only_where_they_can_be_cut(course_page):
    for screen, targets in (("lose-a-write", "a server, a line or a button"), ("3", "a server or a button")):
        visit(course_page, f"learn/one-server/{screen}")
        expect(course_page.locator("#learn-caption")).to_contain_text(f"Click {targets}.")


def test_the_prompt_mentions_messages_where_they_can_be_clicked(course_page):
    visit(course_page, "learn/copies/3")
    course_page.get_by_role("button", name="Start over").click(force=True)
    expect(course_page.locator("#learn-caption")).to_contain_text("a message")


def test_hints_say_where_they_begin_once_the_reader_has_left_their_way(browser, course_url):
    with page_without_python(browser, viewport=PROJECTOR, reduced_motion="reduce") as page:
        page.goto(f"{course_url}#learn/one-server/lose-a-write")
        make_move(page, "", "Write x=2")
        click(page, "Hint")
        expect(page.locator(".about-hints")).to_be_visible()
        click(page, "Start over")
        make_move(page, "n1", "Cut off from the others")
        expect(page.locator(".about-hints")).to_have_count(0)


def test_a_new_hint_is_on_the_screen_of_a_phone(browser, course_url):
    with page_without_python(browser, viewport=PHONE, reduced_motion="reduce") as page:
        page.goto(f"{course_url}#learn/one-server/lose-a-write")
        make_move(page, "", "Write x=2")
        page.get_by_text("Text and hints").click()
        click(page, "Hint")
        expect(page.locator("#learn-activity .hint")).to_be_in_viewport(ratio=0.9)


def test_a_summary_says_what_the_next_chapter_offers(course_page):
    visit(course_page, "learn/one-server/5")
    expect(course_page.locator("#screen-text")).to_contain_text("“Copies”. Lose a write")


@pytest.mark.parametrize("address", ["", "learn/crashes/2", "learn/elections/4", "learn/controllers/end"])
def test_servers_are_named_by_their_visible_words_and_programs_scroll_by_keyboard(course_page, address):
    course_page.set_viewport_size(PHONE)
    visit(course_page, address)
    expect(course_page.locator("[data-member]:visible, #screen-text pre:visible").first).to_be_visible()
    rules = ["label-content-name-mismatch", "scrollable-region-focusable"]
    found = Axe().run(course_page, options={"runOnly": rules})
    assert found.violations_count == 0, found.generate_report()
