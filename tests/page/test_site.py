"""The static site in a real browser, served under a path, with every other host blocked.

Python takes seconds to start, so the tests share one page.
"""

import json
import re
import subprocess
import sys

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from raftkv.classroom.allowed_modules import ALLOWED_MODULES
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.wheel import WHEEL_NAME
from raftkv.lab.invariants.rules import RULES
from tests.classroom.answers import COUNTS_OLD_TERMS
from tests.page.course import START_MILLISECONDS, assert_servers_apart, click, link_to, visit
from tests.page.tab import PROJECTOR, assert_on_first_screen

pytestmark = pytest.mark.e2e

METHOD = COUNTS_OLD_TERMS.partition("return")[0]
"""An answer to exercise 6 up to the body of its method, which is in line 6."""


@pytest.fixture
def page(course_page):
    return course_page


def write(page, number, source):
    visit(page, f"write/{number}")
    if number == 0:  # it has no editor
        upload = {"name": f"{lessons()[0].name}.py", "mimeType": "text/plain", "buffer": source.encode()}
        page.locator("#files").set_input_files(upload)
        expect(page.locator("#notice")).to_contain_text("Loaded", timeout=START_MILLISECONDS)
        return
    page.locator(".cm-content").press("ControlOrMeta+a")
    page.keyboard.insert_text(source)


def verdict(page, number, source):
    """Check an answer, and return the headline of its verdict."""
    write(page, number, source)
    click(page, "Check")
    expect(page.locator("#result")).not_to_have_class("busy", timeout=START_MILLISECONDS)
    return page.locator("#result h2").inner_text()


def member(page, name):
    return page.locator(f"#play-view [data-member={name}]")


def test_a_teachers_site_has_no_wheel_unless_asked(page, course_url):
    assert page.request.get(f"{course_url}raftkv-site/{WHEEL_NAME}").status == 404
    visit(page, "drills")
    expect(page.get_by_text("does not offer raftkv")).to_be_visible()
    page.get_by_role("button", name="Close").click()
    expect(page.get_by_role("link", name="Install it")).to_be_hidden()


def test_link_with_a_member_opens_its_menu_with_its_state_and_the_run_goes_on(page):
    visit(page, link_to("paper", ["cluster 5 chance 2", "timeout n1", "stabilize"]) + "/n1")
    expect(page.locator("#menu")).to_be_visible(timeout=START_MILLISECONDS)
    expect(page.locator("#menu-facts")).to_contain_text("matchIndexn2: 2, n3: 2")
    click(page, "Cut all its links")
    expect(page.locator("#play-view .link.cut")).to_have_count(4)
    page.get_by_label("Speed").select_option("8")
    expect(page.locator("#play-view .is-leader:not([data-member=n1])")).to_have_count(1)
    click(page, "Pause")


def test_wrong_answer_gets_its_report_its_line_a_hint_and_a_diagram(page):
    assert verdict(page, 6, COUNTS_OLD_TERMS).startswith("✗ Wrong")
    expect(page.locator("#result")).to_contain_text("commit_own_term")
    expect(page.locator(".blamed")).to_contain_text("return max(")
    click(page, "Hint")
    expect(page.locator("#hints")).to_contain_text("Hint 1 of 3")
    click(page, "Show the diagram")
    diagram = page.frame_locator("#diagram-dialog iframe")
    expect(diagram.locator("#stage .member").first).to_be_visible()
    for picture in ("#stage", "#reference"):
        assert_servers_apart(diagram.locator(f"{picture} .members"))
    click(page, "Close")


def test_right_answer_gets_a_warning_for_each_line_that_grading_may_refuse(page):
    modules = ", ".join(name for name in ALLOWED_MODULES if name != "pdb")
    harmless = f"import {modules}\nfor n in range(3): logging.Logger('').info(n)\n"
    assert verdict(page, 6, f"{harmless}import csv\nos.listdir('/')\n{lessons()[6].answer}").startswith("✓")
    warnings = page.locator("#result .warning")
    expect(warnings).to_have_text([re.compile(r"\.py:4: .* os\.listdir")])
    assert verdict(page, 6, harmless + lessons()[6].answer).startswith("✓")
    expect(warnings).to_have_count(0)


def test_endless_answer_gets_a_verdict_and_an_answers_text_stays_text(page):
    assert "returns without blocking" in verdict(page, 6, METHOD + "while True: pass")
    expect(page.locator(".blamed")).to_contain_text("while True")
    verdict(page, 6, METHOD + "raise ValueError('<img src=x>')")
    expect(page.locator("#result")).to_contain_text("<img src=x>")
    expect(page.locator("img")).to_have_count(0)
    expect(page.locator("#result .actions")).to_contain_text("cases so far")


def test_syntax_error_offers_no_diagram_and_reset_removes_its_verdict(page):
    verdict(page, 6, METHOD + "return = 1")
    expect(page.locator("#result button")).to_have_text(["Go to line 6"])
    click(page, "Reset")
    expect(page.locator("#result")).to_contain_text("Press Check")
    expect(page.locator(".blamed")).to_have_count(0)
    assert page.locator(".cm-scroller").evaluate("one => one.scrollWidth <= one.clientWidth")


def test_figure_8_with_a_wrong_commit_rule_loses_an_entry_and_says_so(page):
    write(page, 6, COUNTS_OLD_TERMS)
    visit(page, "watch/figure-8")
    scenario = page.frame_locator("#scenario-frame")
    scenario.locator("#position").fill("3")
    expect(scenario.locator("#caption-text")).to_contain_text("(b)")
    click(page, "Take over from this step")
    expect(member(page, "n5")).to_have_attribute("aria-label", "n5: term 3, leader")
    page.get_by_label("Core").select_option(label="Use my code: exercise 6")
    expect(page.locator("#read")).to_be_enabled()  # the paper's core has no reads
    expect(page.locator("#invariants")).to_contain_text("have held")
    click(page, "Run")
    expect(page.locator("#invariants")).to_contain_text("only for entries of its current term")
    expect(page.locator("#run")).to_have_text("Run")
    page.get_by_label("Rewind").press("End")
    expect(page.locator("#invariants li").first).to_contain_text("A committed entry is lost.")
    assert_on_first_screen(page, "#invariants", "#play-view .stage", "#heal")
    assert_servers_apart(page.locator("#play-view .members"))
    click(page, "Share")
    expect(page.locator("#shared-own")).to_be_visible()
    visit(page, page.get_by_label("Link", exact=True).input_value().partition("#")[2])
    expect(page.locator("#notice")).to_contain_text("the same steps run on raftkv's core")
    page.set_viewport_size({"width": 390, "height": 800})
    assert page.locator("#dismiss").bounding_box()["height"] < 45
    assert page.locator("#news").evaluate("one => one.scrollWidth <= one.clientWidth")
    assert_on_first_screen(page)


def test_flawed_core_breaks_a_listed_invariant_and_a_message_shows_its_fields(page):
    visit(page, link_to("votes-twice", ["cluster 3", "timeout n1", "timeout n2", "deliver 2"]))
    expect(page.locator("#core option:checked")).to_have_text("a server votes twice in a term")
    click(page, "List the invariants")
    expect(page.locator("#invariant-list li")).to_have_count(len(RULES))
    expect(page.locator("#invariant-list .broken", has_text="Election Safety")).to_be_visible()
    click(page, "Close")
    page.locator("#play-view .members .packet").first.press("Enter")
    expect(page.locator("#menu-facts")).to_contain_text("entries[2:2 noop]")
    page.keyboard.press("Escape")
    page.get_by_label("Core").select_option("paper")
    expect(page.locator("#invariants")).to_contain_text("have held")


def test_link_that_would_take_minutes_is_refused(page):
    visit(page, link_to("raftkv", ["cluster 5", *["; ".join(["tick all 99"] * 100)] * 150]))
    expect(page.locator("#notice")).to_contain_text("lasts at most", timeout=START_MILLISECONDS)


@pytest.mark.long
def test_slow_run_can_be_stopped(page):
    visit(page, link_to("raftkv", ["cluster 9", "timeout n1", "stabilize", *["tick all 2"] * 2900]))
    page.locator("#stop-run").click(timeout=START_MILLISECONDS)
    expect(page.locator("#notice")).to_contain_text("You have stopped it")


def test_exercise_0_is_drawn_and_answered_on_the_page(page):
    visit(page, "write/0")
    assert_on_first_screen(page, "#trace-cluster", "#questions fieldset:last-child", "#check")
    assert_servers_apart(page.locator("#trace-cluster .members"))
    page.locator("[name=led_term_3][value=n3]").check()
    click(page, "Check")
    expect(page.locator("#result")).to_contain_text("n3 has only its own vote", timeout=START_MILLISECONDS)
    expect(page.locator("#trace-lines [aria-current=step]")).to_have_text("n2 does not vote for n3 in term 3")
    expect(page.locator("#trace-cluster [data-member=n3] .status")).to_have_text("candidate")
    click(page, "Reset")
    expect(page.locator("#questions :checked")).to_have_count(0)
    for question in lessons()[0].package.QUESTIONS:
        for word in question.answer.split():
            page.locator(f"[name={question.claim.name}][value={word}]").check()
    visit(page, "write/1")
    visit(page, "write/0")
    expect(page.locator("#questions :checked")).to_have_count(8)
    click(page, "Check")
    expect(page.locator("#result h2")).to_contain_text("Right")


def test_work_outlasts_a_reload_when_the_storage_is_full_and_the_page_keeps_warning(browser, course_url):
    context = browser.new_context(viewport=PROJECTOR)
    context.route("**/worker.js?*", lambda route: route.fulfill(body="", content_type="text/javascript"))
    page = context.new_page()
    page.on("dialog", lambda dialog: dialog.accept())
    page.goto(f"{course_url}#write/6")
    page.evaluate("""() => {
        for (let size = 1 << 23, key = 0; size >= 1; ) {
            try { localStorage.setItem(key++, "x".repeat(size)); } catch { size >>= 1; }
        }
    }""")
    page.locator(".cm-content").press("ControlOrMeta+a")
    page.keyboard.insert_text("# an hour of work")
    visit(page, "write/5")
    expect(page.locator("#unsaved")).to_be_visible()
    visit(page, "write/6")
    page.reload()
    expect(page.locator(".cm-content")).to_have_text("# an hour of work")
    expect(page.locator("#unsaved")).to_be_visible()
    page.evaluate("localStorage.clear()")
    page.reload()
    expect(page.locator(".cm-content")).to_have_text("# an hour of work")
    expect(page.locator("#unsaved")).to_be_hidden()
    context.close()


def test_moves_by_keyboard_can_be_rewound_and_shared(page):
    visit(page, "play/scenario/partitioned-leader/1")
    expect(page.locator("#core")).to_have_value("raftkv")
    page.locator("#play-view [data-link=n1-n2]").press("Enter")
    expect(page.locator("#play-view .link.cut")).to_have_count(1)
    page.get_by_label("Command to write").fill("<b>=1")
    page.keyboard.press("Enter")
    packets = page.locator("#play-view .members .packet")
    expect(packets).to_have_count(3)
    for choice, left in (("Drop", 2), ("Delay until released", 1)):
        packets.first.press("Enter")
        click(page, choice)
        expect(packets).to_have_count(left)
    click(page, "Add a member")
    expect(member(page, "n6").locator(".status")).to_have_text("not a member")
    click(page, "← Back")
    click(page, "Share")
    expect(page.locator("#shared")).to_be_visible()
    link = page.get_by_label("Link", exact=True).input_value().partition("#")[2]
    visit(page, "play/scenario/election/1")
    expect(page.locator("#core")).to_have_value("paper")
    visit(page, link)
    expect(page.locator("#held")).to_have_text("Release AppendEntries n1 → n4")
    expect(page.locator("#play-view [data-log=n1]")).to_contain_text("<b>=1")
    visit(page, link[:-9])
    expect(page.locator("#notice")).to_contain_text("damaged or incomplete")


@pytest.mark.parametrize(
    "view",
    ["play", *(pytest.param(one, marks=pytest.mark.long) for one in ("", "watch", "write/0", "write/6"))],
)
def test_view_is_accessible_and_fits_a_tablet(page, view):
    visit(page, view)
    found = Axe().run(page, options={"iframes": False, "resultTypes": ["violations"]})
    assert found.violations_count == 0, found.generate_report()
    page.set_viewport_size({"width": 768, "height": 1024})
    assert_on_first_screen(page)
    page.set_viewport_size(PROJECTOR)


@pytest.mark.long
@pytest.mark.parametrize("number", lessons())
def test_reference_solution_is_right(page, number):
    assert verdict(page, number, lessons()[number].answer).startswith("✓ Right")


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "result"),
    [
        ("return sum(iter(int, 1))", "No verdict"),
        (
            "while True:\n\t\t\ttry:\n\t\t\t\twhile True: pass\n\t\t\texcept BaseException: pass".expandtabs(
                4
            ),
            "returns without blocking",
        ),
    ],
)
def test_answer_that_cannot_be_interrupted_gets_a_result_and_python_restarts(page, body, result):
    assert result in verdict(page, 6, METHOD + body)
    assert verdict(page, 6, lessons()[6].answer).startswith("✓ Right")


@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
def test_an_upload_need_not_be_utf_8(page, encoding):
    visit(page, "write/6")
    data = (lessons()[6].answer + "# Zoë's\n").encode(encoding)
    upload = {"name": f"{lessons()[6].name}.py", "mimeType": "text/plain", "buffer": data}
    page.locator("#files").set_input_files(upload)
    expect(page.locator(".cm-content")).to_contain_text("Zoë's", timeout=START_MILLISECONDS)
    if encoding == "cp1252":
        expect(page.get_by_text("was read as Windows-1252")).to_be_visible()
        page.locator("#files").set_input_files(upload | {"buffer": data + b"# again"})
        expect(page.locator(".cm-content")).to_contain_text("again")
        expect(page.get_by_text("was read as Windows-1252")).to_be_visible()


def test_right_answer_is_downloaded_graded_uploaded_and_survives_a_reload(page, tmp_path):
    source = lessons()[6].answer + "# Zoë's\n"
    assert verdict(page, 6, source).startswith("✓ Right")
    with page.expect_download() as download:
        click(page, "Download")
    download.value.save_as(tmp_path / "answers.zip")
    grade = [sys.executable, "-m", "raftkv", "grade", "--single", "--exercise", "6", "--out", "gradescope"]
    graded = json.loads(subprocess.check_output([*grade, "answers.zip"], cwd=tmp_path))["tests"]
    assert graded[0]["score"] == graded[0]["max_score"] > 0
    click(page, "Reset")
    expect(page.locator(".cm-content")).to_contain_text("NotImplementedError")
    page.locator("#files").set_input_files(tmp_path / "answers.zip")
    expect(page.locator(".cm-content")).to_contain_text("Zoë's")
    page.reload()
    expect(page.locator(".cm-content")).to_contain_text("Zoë's")
    visit(page, "play/run/raftkv/damaged")  # the first run since the reload
    expect(page.locator("#invariants")).to_contain_text("Press New run")
