"""On a phone, the next thing to do is in view on every screen of the course, without scrolling."""

import re
from itertools import pairwise

import pytest
from playwright.sync_api import expect

from raftkv.classroom.site.chapter import unknown_words
from tests.classroom.chapters import CHAPTERS
from tests.page.course import PHONE, assert_servers_apart, click, hidden_parts, make_move, visit

pytestmark = pytest.mark.e2e


@pytest.fixture
def page(course_page):
    course_page.evaluate("localStorage.clear()")
    course_page.set_viewport_size(PHONE)
    return course_page


def stages(page, screen):
    """Take a screen as a reader does. At each stage, yield its name and the parts that must be in view."""
    picture = [] if screen.programs else ["#learn-cluster .member .body", "#learn-cluster .slot"]
    if screen.task:
        undo = ["#learn-moves button"]
        whole = "#programs :is(.listing, .program, .store)" if screen.programs else "#learn-cluster .stage"
        yield "start", ["#screen-title", "#lesson .goal", "#learn-moves button", "#unfold", whole]
        while not page.locator("#lesson .won").count():
            page.keyboard.press("PageDown")
        yield (
            "won",
            ["#lesson .won strong", "#learn-caption", *(picture or ["#lesson .actions button", *undo])],
        )
        while page.inner_text("#learn-next") != "Next →":
            page.keyboard.press("PageDown")
        yield "repeated", ["#lesson .saved strong", "#learn-caption", *(picture or undo)]
        return
    question = [".question p", ".question button"] if screen.choices else []
    asks_about_logs = picture and question and "commit index" not in unknown_words(CHAPTERS, screen)
    yield "start", ["#screen-title", *question, *(["#learn-cluster .slot"] if asks_about_logs else [])]
    if screen.choices:
        wrong = next(number for number, choice in enumerate(screen.choices) if not choice.is_right)
        page.locator(".question button").nth(wrong).click()
        yield "answered", [".question .reply"]
    while re.search("happens|step", page.inner_text("#learn-next")):
        page.keyboard.press("PageDown")
        yield "step", ["#learn-caption", *picture]


def open_screen(page, chapter, screen):
    visit(page, f"learn/{chapter.name}/{screen.address}")
    expect(page.locator("#learn-view")).to_have_attribute("data-kind", screen.kind)


def test_the_next_thing_to_do_is_in_view_on_every_screen(page):
    hidden = []
    for chapter in CHAPTERS:
        for screen in chapter.screens:
            open_screen(page, chapter, screen)
            for stage, parts in stages(page, screen):
                hidden += [(screen.place, stage, part) for part in hidden_parts(page, *parts, "#learn-next")]
            if screen.kind in ("steps", "challenge"):
                assert_servers_apart(page.locator("#learn-cluster .members"))
            assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"], screen.place
    assert hidden == []


def test_one_tap_shows_the_notes_and_optional_screens_or_a_challenges_text(page):
    for chapter in CHAPTERS:
        for screen, following in pairwise([*chapter.screens, None]):
            if screen.notes or (following and following.is_optional):
                open_screen(page, chapter, screen)
                assert hidden_parts(page, "#more") == [], screen.place
                page.click("#more")
                assert hidden_parts(page, "#learn-notes summary, #learn-notes > a") == [], screen.place
    visit(page, "learn/committing/3")
    page.click("#unfold")
    assert hidden_parts(page, "#screen-text p", "#lesson .actions button") == []


def test_the_longest_programs_keep_their_keys_in_view_after_a_move(page):
    visit(page, "learn/watches/4")
    make_move(page, "", "Step Admin")
    assert hidden_parts(page, "#programs .store", "#learn-caption", "#learn-moves button") == []


def test_a_long_log_keeps_its_labels(page):
    visit(page, "learn/years/3")
    while not page.locator("#lesson .won").count():
        page.keyboard.press("PageDown")
    labels = page.locator("#learn-cluster [data-log=n1] .slot .label")
    expect(labels).to_have_text(["{1,2,3}", "no-op", "{1,3}", "{1}", "x=1"])


def test_a_readers_own_moves_keep_the_picture_the_buttons_and_the_advice_in_view(page):
    controls = [
        "#learn-caption",
        "#learn-cluster .member .body",
        "#learn-cluster .slot",
        "#learn-moves button",
    ]
    visit(page, "learn/committing/3")
    make_move(page, "", "Let time pass")
    expect(page.locator("#lesson .miss")).to_contain_text("The goal is out of reach now.")
    assert hidden_parts(page, "#lesson .miss", *controls) == []
    click(page, "Undo")
    make_move(page, "", "Deliver all messages")
    assert hidden_parts(page, *controls) == []
    make_move(page, "n5", "Time out: start an election")
    make_move(page, "", "Deliver all messages")
    expect(page.locator("#lesson .won")).to_be_visible()
    assert hidden_parts(page, "#learn-caption", "#requests", "#lesson .won", "#lesson .rule") == []
    assert hidden_parts(page, "#learn-cluster .slot") == []


def test_open_notes_do_not_cover_the_step_that_next_or_back_shows(page):
    visit(page, "learn/one-server/4")
    for button in ("#learn-next", "#learn-back"):
        page.click("#more")
        expect(page.locator("#learn-notes")).to_be_visible()
        page.click(button)
        assert hidden_parts(page, "#learn-caption") == []


def test_a_tablet_folds_nothing_away_and_keeps_the_picture_near_its_text(page):
    page.set_viewport_size({"width": 768, "height": 950})
    for place in ("committing/3", "watches/4"):
        visit(page, f"learn/{place}")
        expect(page.locator("#lesson .goal")).to_be_visible()
        assert hidden_parts(page, "#screen-text p", "#lesson .actions button", "#learn-moves button") == []
    visit(page, "learn/one-server/4")
    assert hidden_parts(page, "#learn-notes > a") == []
    text, picture = (page.locator(part).bounding_box() for part in ("#screen-text", "#learn-cluster"))
    assert picture["y"] - (text["y"] + text["height"]) < 40


def test_the_question_on_a_partition_leaves_all_servers_in_view(page):
    visit(page, "learn/majorities/4")
    expect(page.locator("#screen-text")).to_contain_text("split brain")
    assert hidden_parts(page, "#learn-cluster .member .body") == []
