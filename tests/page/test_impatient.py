"""The course with a second tab, a double click, a slow Python, or no network."""

import re
from zipfile import ZipFile

import pytest
from playwright.sync_api import expect

from raftkv.classroom.exercise import lessons
from tests.classroom.answers import COUNTS_OLD_TERMS
from tests.page.course import (
    EDITOR_TEXT,
    PHONE,
    START_MILLISECONDS,
    click,
    link_to,
    make_move,
    open_tab,
    settle,
    shared_script,
    stored,
    type_all,
    type_at_end,
    visit,
)
from tests.page.firefox import firefox
from tests.page.tab import PROJECTOR

pytestmark = pytest.mark.e2e

ELECTED = ["cluster 3", "timeout n1", "stabilize"]


@pytest.fixture(scope="module")
def tab_with_python(browser, course_url):
    with browser.new_context(viewport=PROJECTOR, reduced_motion="reduce") as context:
        yield open_tab(context, course_url)


@pytest.fixture
def page(tab_with_python):
    """A tab whose Python has started, with an empty storage."""
    tab_with_python.set_viewport_size(PROJECTOR)
    visit(tab_with_python, "watch")
    settle(tab_with_python)
    tab_with_python.evaluate("localStorage.clear()")
    yield tab_with_python
    assert tab_with_python.errors == []


@pytest.fixture
def open_without_python(browser, course_url):
    """A function that opens an address in another tab of a new profile. This profile has the animations."""
    with browser.new_context(viewport=PROJECTOR) as context:
        yield lambda address: open_tab(context, f"{course_url}#{address}", has_python=False)


def verdict_on(page, source):
    type_all(page, source)
    click(page, "Check")
    expect(page.locator("#result")).not_to_have_class("busy", timeout=START_MILLISECONDS)
    return page.inner_text("#result")


# ---------------------------------------------------------------- saved work


def test_another_tabs_typing_keeps_the_caret_and_is_not_undone_from_here(open_without_python):
    one, other = open_without_python("write/6"), open_without_python("write/6")
    type_all(one, "# one\n# two")
    one.keyboard.press("ArrowUp")
    expect(other.locator(".cm-content")).to_contain_text("two")
    type_at_end(other, " three")
    expect(one.locator(".cm-content")).to_contain_text("three")
    one.keyboard.insert_text("!")
    assert one.evaluate(EDITOR_TEXT) == "# one!\n# two three"
    one.keyboard.press("ControlOrMeta+z")
    assert one.evaluate(EDITOR_TEXT) == "# one\n# two three"


def test_the_front_page_and_a_question_follow_another_tab(open_without_python):
    front, question, other = map(open_without_python, ("", "learn/copies/2", "learn/copies/2"))
    click(other, "It is lost with n1")
    expect(question.locator("#lesson .reply")).to_contain_text("Not quite.")
    for dot in other.locator("#dots a").evaluate_all("(dots) => dots.map((dot) => dot.hash)"):
        visit(other, dot)
    expect(front.locator("#path .done")).to_have_count(1)


def test_a_download_needs_no_python_and_its_upload_restores_the_twist(open_without_python, page, tmp_path):
    first = open_without_python("write/14")
    type_all(first, "# Zoë's")
    first.select_option("#twist", index=1)
    with first.expect_download() as download:
        click(first, "Download")
    download.value.save_as(tmp_path / "answers.zip")
    with ZipFile(tmp_path / "answers.zip") as archive:
        assert archive.read(f"{lessons()[14].name}.py").decode() == "# Zoë's"
    visit(page, "write/14")
    page.locator("#files").set_input_files(tmp_path / "answers.zip")
    expect(page.locator("#twist")).to_have_value(first.input_value("#twist"), timeout=START_MILLISECONDS)


def test_a_program_that_the_browser_cannot_store_gets_a_warning_and_a_download(open_without_python):
    page = open_without_python("learn/etcd/4")
    click(page, "Edit the program")
    page.evaluate("() => { Storage.prototype.setItem = () => { throw new Error('full'); }; }")
    type_all(page, "# an evening of work")
    with page.expect_download() as download:
        click(page, "Download my work")
    with ZipFile(download.value.path()) as archive:
        assert [archive.read(name) for name in archive.namelist()] == [b"# an evening of work"]


def test_leaving_a_shown_solution_returns_to_the_readers_own_moves(page):
    visit(page, "learn/copies/3")
    make_move(page, "", "Write x=2")
    for leave in ("Undo", "← Back"):
        click(page, "Show me")
        click(page, leave)
        expect(page.locator("#learn-caption")).to_contain_text("Move 1")
        assert stored(page, "screen copies/3")["moves"] == ["write"]


def test_back_neither_finishes_a_chapter_nor_moves_the_bookmark_there(open_without_python):
    page = open_without_python("learn/copies")
    page.click("#learn-back")
    expect(page.locator("#screen-title")).to_have_text("What you found out")
    expect(page.locator("#learn-caption")).not_to_contain_text("finished")
    page.keyboard.press("Space")  # which is Next again, although Back was clicked
    expect(page.locator("#chapter-title")).to_contain_text("Chapter 2")
    assert stored(page, "progress") == {"place": "copies/1", "done": []}


def test_a_move_in_a_linked_challenge_moves_the_bookmark_and_space_still_shows_its_solution(page):
    visit(page, "learn/one-server/2")
    visit(page, "learn/copies/3")
    assert stored(page, "progress")["place"] == "one-server/2"
    make_move(page, "", "Write x=2")
    assert stored(page, "progress")["place"] == "copies/3"
    page.keyboard.press("Space")
    expect(page.locator("#solution-clicks")).to_be_visible()
    assert stored(page, "screen copies/3")["moves"] == ["write"]


def test_a_report_keeps_its_place_while_the_answer_is_repaired(page):
    visit(page, "write/6")
    verdict_on(page, COUNTS_OLD_TERMS)
    reason = page.locator("#result details")
    reason.locator("summary").click()
    before = reason.bounding_box()
    assert page.evaluate("at('result').scrollTop") > 0
    type_at_end(page, "#")
    expect(page.locator("#result")).to_have_class("old")
    assert reason.bounding_box() == pytest.approx(before, abs=3)  # its border gets thinner


def test_the_ticks_of_an_uploaded_answer_are_what_the_check_reads(page):
    visit(page, "write/0")
    source = b'led_term_3 = "no one"\nled_term_4 = "Server 2"\nmay_vanish = "b and d"\ncommitted = "ac"\n'
    upload = {"name": f"{lessons()[0].name}.py", "mimeType": "text/plain", "buffer": source}
    page.locator("#files").set_input_files(upload)
    expect(page.locator("#questions label:has(:checked)")).to_have_text(
        ["nobody", "n2", "a", "c", "b", "d"], timeout=START_MILLISECONDS
    )


# ---------------------------------------------------------------- keys


def test_space_presses_a_button_that_was_reached_with_tab_except_next(open_without_python):
    page = open_without_python("learn/copies/3")
    page.locator("#learn-next").focus()
    for key in ("Tab", "Shift+Tab", "Space"):
        page.keyboard.press(key)
    expect(page.locator("#solution-clicks")).to_be_visible()
    page.locator("#words").focus()
    for key in ("Shift+Tab", "Tab", "Space"):
        page.keyboard.press(key)
    expect(page.locator("#words-dialog")).to_be_visible()


def test_a_scenario_takes_its_keys_while_the_focus_is_on_its_list(open_without_python):
    page = open_without_python("watch/election")
    caption = page.frame_locator("#scenario-frame").locator("#caption-count")
    expect(caption).to_contain_text("step 1 of")
    page.click("label[for=scenario]")
    page.keyboard.press("ArrowRight")
    expect(caption).to_contain_text("step 2 of")
    expect(page.locator("#scenario")).to_have_value("election")


# ---------------------------------------------------------------- input during a wait


def test_a_double_click_on_next_does_not_skip_the_challenge_that_follows(open_without_python):
    page = open_without_python("learn/who-may-lead/2")
    skip = page.locator("#learn-next").bounding_box()
    page.click("#learn-back")
    expect(page.locator("#learn-next")).to_have_text("Next →")
    page.mouse.move(skip["x"] + skip["width"] / 2, skip["y"] + skip["height"] / 2)
    for count in (1, 2):
        page.mouse.down(click_count=count)
        page.mouse.up(click_count=count)
        expect(page.locator("#learn-next")).to_have_text("Skip →")
    assert page.evaluate("location.hash") == "#learn/who-may-lead/2"


def test_a_key_does_not_skip_a_screen_whose_programs_are_loading(open_without_python):
    page = open_without_python("")
    page.route("**/programs.js?*", lambda route: None)  # it gets no response
    visit(page, "learn/etcd/2")
    page.keyboard.press("Space")
    assert page.evaluate("location.hash") == "#learn/etcd/2"


def test_a_double_click_on_repeat_stays_for_the_rule(open_without_python):
    page = open_without_python("learn/who-may-lead/2")
    click(page, "Show me")
    page.get_by_role("button", name="Repeat these moves").dblclick()
    expect(page.locator("#lesson .saved")).to_be_visible()
    assert page.url.endswith("who-may-lead/2")


def test_a_double_click_does_not_press_the_button_that_moves_under_it(open_without_python):
    page = open_without_python("write/2")
    page.set_viewport_size(PHONE)
    type_all(page, "# an evening of work")
    page.evaluate("scrollTo(0, 0)")
    check, reset = (page.locator(name).bounding_box() for name in ("#check", "#reset"))
    page.evaluate(  # as far as the page scrolls to the result on some screens
        "(distance) => at('check').addEventListener('click', () => scrollTo(0, distance))",
        reset["y"] - check["y"],
    )
    page.dblclick("#check")
    assert page.evaluate(EDITOR_TEXT) == "# an evening of work"


def test_a_button_that_is_only_redrawn_takes_both_clicks(page):
    visit(page, "learn/copies/3")
    for write in ("Write x=2", "Write x=3"):
        make_move(page, "", write)
    undo = page.get_by_role("button", name="Undo")
    undo.hover()
    for count in (1, 2):
        page.mouse.down(click_count=count)
        page.mouse.up(click_count=count)
        settle(page)
    assert stored(page, "screen copies/3")["moves"] == []


def test_each_exercise_gets_the_verdict_of_its_own_check(page):
    page.evaluate("holdPython()")
    for number, source in ((6, COUNTS_OLD_TERMS), (2, lessons()[2].answer)):
        visit(page, f"write/{number}")
        type_all(page, source)
        click(page, "Check")
    page.evaluate("releasePython()")
    expect(page.locator("#result")).to_have_class("right", timeout=START_MILLISECONDS)
    visit(page, "write/6")
    expect(page.locator("#result")).to_have_class("wrong")
    type_at_end(page, "#")
    expect(page.locator("#result")).to_have_class("old")


def test_quick_clicks_on_the_front_page_all_count(page):
    visit(page, "")
    page.evaluate("holdPython()")
    for server in ("n1", "n1", "n2", "n2", "n3", "n3", "n1", "n2"):
        page.locator(f"#front-cluster [data-member={server}]").press("Enter")
    page.evaluate("releasePython()")
    expect(page.locator("#front-cluster")).to_have_attribute("data-mood", "stopped")
    expect(page.locator("#front-cluster .is-off")).to_have_count(2)


def test_the_editor_loads_once_the_network_is_back(open_without_python):
    page = open_without_python("")
    page.route("**/*", lambda route: route.abort("internetdisconnected"))
    visit(page, "write/6")
    expect(page.locator("#editor")).to_contain_text("did not load")
    page.unroute("**/*")
    visit(page, "write/5")
    expect(page.locator(".cm-content")).to_contain_text("class MyRaft")


def test_a_failed_download_of_python_is_not_called_loading(browser, course_url):
    with browser.new_context(viewport=PROJECTOR) as context:
        context.route("**/worker.js?*", lambda route: route.abort())
        page = open_tab(context, f"{course_url}#learn/copies/3")
        click(page, "Write x=2")
        expect(page.locator("#notice")).to_contain_text("Python did not load")
        expect(page.locator("#learn-caption")).not_to_contain_text("loading")
        assert stored(page, "screen copies/3")["moves"] == []
        visit(page, "learn/etcd/4")
        click(page, "Edit the program")
        click(page, "Try to break it")
        expect(page.locator("#repair-verdict strong")).to_have_text("No verdict.")


@pytest.mark.long
def test_an_answer_that_sleeps_is_wrong_at_its_line(page):
    visit(page, "write/6")
    for _ in range(3):
        assert "Look at ex06_commit.py:2" in verdict_on(page, "import time\ntime.sleep(1000)")
        assert "Right" in verdict_on(page, lessons()[6].answer)


def test_an_answers_change_to_a_base_class_ends_with_its_check(page):
    visit(page, "write/6")
    spoiler = "from raftkv.raft.core import Raft\nRaft.step = Raft.tick = None\n"
    assert "'NoneType' object is not callable" in verdict_on(page, spoiler + lessons()[6].answer)
    assert "Right" in verdict_on(page, lessons()[6].answer)


# ---------------------------------------------------------------- the playground


def test_a_reload_returns_to_a_shared_run_with_the_readers_moves(page):
    visit(page, link_to("paper", ELECTED))
    click(page, "Heal all links")
    settle(page)
    page.reload()
    assert shared_script(page) == [*ELECTED, "heal"]
    expect(page.locator("#core")).to_have_value("paper")


def test_a_reload_returns_to_a_scenario_on_the_readers_code_even_if_that_is_broken_by_now(page):
    visit(page, "write/6")
    type_all(page, COUNTS_OLD_TERMS)
    visit(page, "play/scenario/figure-8/4")
    settle(page)
    page.get_by_label("Core").select_option("6")
    before = shared_script(page)
    page.click("#bar a[href='#write']")
    type_all(page, "this is ( not Python")
    page.go_back()
    page.reload()
    assert shared_script(page) == before
    expect(page.locator("#core option:checked")).to_contain_text("before your last edit")


def test_back_returns_to_an_earlier_run_that_has_the_same_address(page):
    visit(page, link_to("raftkv", ELECTED))
    page.click("#bar a[href='#play']")
    settle(page)
    page.evaluate("(address) => { location.hash = address; }", link_to("paper", ["cluster 4"]))
    expect(page.locator("#core")).to_have_value("paper")
    click(page, "New run")
    expect(page).to_have_url(re.compile("#play$"))
    page.go_back()
    expect(page.locator("#core")).to_have_value("raftkv")
    assert shared_script(page) == ELECTED


def test_the_playground_says_when_it_runs_an_earlier_answer(page, course_url):
    visit(page, "write/6")
    type_all(page, lessons()[6].answer)
    click(page, "Use my code")
    expect(page.locator("#core")).to_have_value("6", timeout=START_MILLISECONDS)
    with open_tab(page.context, f"{course_url}#write/6", has_python=False) as other:
        type_all(other, "this is ( not Python")
    expect(page.locator("#core option:checked")).to_contain_text("before your last edit")
    click(page, "New run")
    expect(page.locator("#notice")).to_contain_text("your code cannot run")


@pytest.mark.parametrize("action", ["#heal", "#forward", "#back"])
def test_the_playground_withdraws_an_error_when_the_earlier_run_goes_on(page, action):
    visit(page, "write/6")
    type_all(page, "this is ( not Python")
    visit(page, link_to("raftkv", ELECTED))
    settle(page)
    page.get_by_label("Core").select_option(label="Use my code: exercise 6")
    expect(page.locator("#notice")).to_contain_text("your code cannot run")
    settle(page)
    expect(page.locator("#notice")).to_be_visible()
    expect(page.locator("#core")).to_have_value("raftkv")
    before = page.locator("#move").inner_text()
    page.locator(action).click()
    expect(page.locator("#move")).not_to_have_text(before)
    expect(page.locator("#notice")).to_be_hidden()


def test_a_move_that_an_earlier_one_has_made_impossible_is_refused(page):
    visit(page, link_to("raftkv", ELECTED))
    settle(page)
    page.evaluate("holdPython()")
    for _ in range(2):
        page.locator("#play-view [data-member=n2]").press("Enter")
        click(page, "Crash")
    page.evaluate("releasePython()")
    assert shared_script(page) == [*ELECTED, "crash n2"]
    expect(page.locator("#notice")).to_contain_text("not made")


def test_a_removed_member_is_not_offered_a_way_back(page):
    visit(page, link_to("raftkv", [*ELECTED, "change n1 remove n3", "stabilize", "tick all 40", "stabilize"]))
    settle(page)
    page.locator("#play-view [data-member=n3]").press("Enter")
    expect(page.locator("#menu-text")).to_contain_text("removed")
    expect(page.locator("#menu-items")).not_to_contain_text(re.compile("Restart|learner"))


def test_take_over_does_not_skip_ahead_of_the_displayed_message(page):
    def take_over(position):
        visit(page, "watch/election")
        scenario = page.frame_locator("#scenario-frame")
        scenario.locator("#detail").check()
        scenario.locator("#position").press(position)
        scenario.locator("#stage").evaluate("() => new Promise(requestAnimationFrame)")
        click(page, "Take over from this step")
        page.wait_for_selector("#play-view:visible")
        return shared_script(page)

    assert len(take_over("Home")) == 1
    expect(page.locator("#play-view .is-candidate, #play-view .is-leader")).to_have_count(0)
    take_over("End")
    expect(page.locator("#notice")).to_be_hidden()
    expect(page.locator("#play-view .is-leader")).to_have_count(1)


# ---------------------------------------------------------------- other screens and browsers


def test_on_a_phone_a_missing_tick_gets_its_verdict_on_the_screen(page):
    page.set_viewport_size(PHONE)
    visit(page, "write/0")
    for name, value in (("led_term_3", "nobody"), ("led_term_4", "n2"), ("committed", "a")):
        page.locator(f"[name={name}][value={value}]").check()
    click(page, "Check")
    expect(page.locator("#result")).to_contain_text('"a" is incomplete', timeout=START_MILLISECONDS)
    expect(page.locator("#result")).to_be_in_viewport(ratio=0.99)


@pytest.mark.parametrize("address", ["etcd/4", "controllers/2"])
def test_on_a_phone_a_program_is_legible_and_no_name_is_broken(open_without_python, address):
    page = open_without_python(f"learn/{address}")
    page.set_viewport_size(PHONE)
    listing = page.locator("#programs .listing").first
    expect(listing).to_have_css("font-size", "12px")
    broken = listing.evaluate(r"""(listing) => {
        const texts = document.createTreeWalker(listing, NodeFilter.SHOW_TEXT), broken = [];
        while (texts.nextNode()) {
            for (const { 0: name, index } of texts.currentNode.data.matchAll(/\w+/g)) {
                const range = new Range();
                range.setStart(texts.currentNode, index);
                range.setEnd(texts.currentNode, index + name.length);
                if (new Set([...range.getClientRects()].map(({ y }) => y)).size > 1) broken.push(name);
            }
        }
        return broken;
    }""")
    assert broken == []


def test_an_exercise_is_checked_in_firefox(course_url, tmp_path):
    upload = tmp_path / f"{lessons()[6].name}.py"
    upload.write_text(lessons()[6].answer, encoding="utf-8")
    with firefox(tmp_path, int(re.search(r":(\d+)/", course_url)[1])) as browser:
        browser.send("WebDriver:Navigate", url=f"{course_url}#write/6")
        editor = browser.find("//div[contains(@class, 'cm-content')][contains(., 'NotImplementedError')]")
        browser.click("//button[@id='check']")
        browser.find("//div[@id='result' and @class='wrong']")
        browser.send("WebDriver:ElementSendKeys", id=browser.find("//input[@id='files']"), text=str(upload))
        browser.find("//div[@id='result' and @class='right']")
        browser.send("WebDriver:ElementSendKeys", id=editor, text="#")
        browser.find("//div[@id='result' and @class='old']")
