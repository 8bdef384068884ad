"""The static site in a real browser, served under a path, with every other host blocked.

Python takes seconds to start, so the tests share one page.
"""

import json
import re
import subprocess
import sys
import threading

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from raftkv.classroom.exercise import lessons
from raftkv.classroom.site.builder import site_server, write_site
from tests.classroom.test_site import COUNTS_OLD_TERMS
from tests.page.tab import PROJECTOR, assert_on_first_screen, watch_errors
from tests.programs import require

pytestmark = pytest.mark.e2e

START_MILLISECONDS = 300_000
"""Timeout for a step that may have to wait until Python has started."""

METHOD = COUNTS_OLD_TERMS.partition("return")[0]
"""An answer to exercise 6 up to the body of its method, which is in line 6."""


@pytest.fixture(scope="module")
def shared_page(browser, tmp_path_factory):
    require("npm")
    root = tmp_path_factory.mktemp("site")
    write_site(root / "a class" / "raft", list(lessons().values()), solutions=True)
    with site_server(root, 0) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            context = browser.new_context(viewport=PROJECTOR, reduced_motion="reduce")
            context.route(re.compile(r"^https?://(?!127\.0\.0\.1:)"), lambda route: route.abort())
            page = context.new_page()
            errors = watch_errors(page)
            page.on("dialog", lambda dialog: dialog.accept())
            page.goto(f"http://127.0.0.1:{server.server_port}/a class/raft/")
            yield page, errors
            context.close()
        finally:
            server.shutdown()


@pytest.fixture
def page(shared_page):
    page, errors = shared_page
    yield page
    found, errors[:] = list(errors), []
    assert found == []


def visit(page, address):
    page.evaluate(
        """(address) => new Promise((done) => {
            history.replaceState(null, "", "#leaving");
            addEventListener("hashchange", () => done(), { once: true });
            location.hash = address;
        })""",
        address,
    )


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def write(page, number, source):
    visit(page, f"write/{number}")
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


def test_front_page_runs_and_a_click_takes_the_run_over(page):
    visit(page, "")
    assert_on_first_screen(page, "#front-view .stage", ".ways")
    click(page, "Run")  # it starts paused for a user who asks for reduced motion
    expect(page.locator("#front-view .is-leader")).to_have_count(1)
    click(page, "Pause")
    page.locator("#front-view [data-member=n1]").press("Enter")
    expect(page.locator("#menu")).to_be_visible(timeout=START_MILLISECONDS)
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
    expect(page.frame_locator("#diagram-dialog iframe").locator("#stage .member").first).to_be_visible()
    click(page, "Close")


def test_endless_answer_gets_a_verdict_and_an_answers_text_stays_text(page):
    assert "returns without blocking" in verdict(page, 6, METHOD + "while True: pass")
    expect(page.locator(".blamed")).to_contain_text("while True")
    verdict(page, 6, METHOD + "raise ValueError('<img src=x>')")
    expect(page.locator("#result")).to_contain_text("<img src=x>")
    expect(page.locator("img")).to_have_count(0)
    expect(page.locator("#result .actions")).to_contain_text("cluster runs not run yet")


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
    expect(member(page, "n5")).to_have_attribute("aria-label", "n5: leader, term 3")
    page.get_by_label("Core").select_option(label="Use my code: exercise 6")
    expect(page.locator("#read")).to_be_enabled()  # the paper's core has no reads
    expect(page.locator("#invariants")).to_contain_text("have held")
    click(page, "Run")
    expect(page.locator("#invariants")).to_contain_text("only for entries of its current term")
    expect(page.locator("#run")).to_have_text("Run")
    page.get_by_label("Rewind").press("End")
    expect(page.locator("#invariants li").first).to_contain_text("A committed entry is lost.")
    assert_on_first_screen(page, "#invariants", "#play-view .stage", "#heal")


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
    "view", ["play", *(pytest.param(one, marks=pytest.mark.long) for one in ("", "watch", "write/6"))]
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
    "body",
    [
        "return sum(iter(int, 1))",
        "while True:\n\t\t\ttry:\n\t\t\t\twhile True: pass\n\t\t\texcept BaseException: pass".expandtabs(4),
    ],
)
def test_answer_that_cannot_be_interrupted_gets_a_verdict_and_python_restarts(page, body):
    assert "returns without blocking" in verdict(page, 6, METHOD + body)
    assert verdict(page, 6, lessons()[6].answer).startswith("✓ Right")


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
