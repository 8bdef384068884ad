"""The page of a recorded run in a real browser."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from raftkv.classroom.lecture import LECTURES, record_lecture
from raftkv.lab.sim.report.script_timeline import record_schedule
from raftkv.lab.sim.report.timeline import record_timeline
from raftkv.lab.sim.scenario_file import parse_scenario
from raftkv.raft import make_core
from raftkv.viewer import render
from tests.page.tab import assert_on_first_screen
from tests.viewer.documents import evil, small
from tests.viewer.replay import states_after

pytestmark = pytest.mark.e2e

SCRIPT = """# raftkv scenario 1
nodes 3
seed 7
at 3 c1 via n1 put k1 v1
at 4 cut n1>n3 for 0.5
heal at 5 with n1 n2 n3
"""

VISIBLE_ENTRIES = 8
"""Log entries that fit beside the ring on a projector."""

SLOTS = """() => [...document.querySelectorAll("#stage [data-log]")].map((log) =>
    [...log.querySelectorAll(".slot")].map((slot) =>
        [+slot.dataset.index, +slot.querySelector(".term").textContent,
         !!slot.querySelector(".committed")]))"""


@pytest.fixture(scope="module")
def run():
    with ThreadPoolExecutor() as pool:  # Playwright's event loop occupies the main thread
        return pool.submit(record_timeline, parse_scenario(SCRIPT)).result()[1]


def expect_step(page, number):
    expect(page.locator("body")).to_have_attribute("data-step", str(number))
    expect(page.locator("#cluster")).to_have_attribute("data-moving", "false")


def test_keys_step_through_the_run_and_the_logs_match_a_replay(show, run):
    page = show(render(run))
    assert_on_first_screen(page, "#stage", "#ring-legend", "#logs-legend")
    stops = [number for number, step in enumerate(run["steps"]) if step.get("weight", 1) > 0]
    key_steps = [number for number in stops if run["steps"][number].get("weight") == 2]
    moves = [("Home", stops[0]), ("ArrowRight", stops[1]), ("End", stops[-1]), ("ArrowLeft", stops[-2])]
    for key, number in [*moves, ("PageUp", max(one for one in key_steps if one < stops[-2]))]:
        page.keyboard.press(key)
        expect_step(page, number)
        states = states_after(run, number)
        hidden = max(state["last"] for state in states) - VISIBLE_ENTRIES
        assert page.evaluate(SLOTS) == [
            [[i, entry[1], i <= state["commit"]] for i, entry in sorted(state["log"].items()) if i > hidden]
            for state in states
        ]
    expect(page.locator("#stage .timer")).to_have_count(2)
    expect(page.locator("#stage .next")).to_have_count(2)


def test_one_way_cut_is_drawn_with_its_direction(show, run):
    page = show(render(run))
    stops = [step for step in run["steps"] if step.get("weight", 1) > 0]
    page.locator("#position").fill(
        str(next(i for i, step in enumerate(stops) if step["text"].startswith("cut")))
    )
    expect(page.locator(".link.cut text")).to_have_text("n1\u2192n3")
    page.keyboard.press("End")
    expect(page.locator(".link.cut")).to_have_count(0)


def test_the_table_of_logs_does_not_run_ahead_of_the_ring(show):
    page = show(render(record_lecture(LECTURES["election"])))
    page.clock.install()
    page.clock.pause_at(page.evaluate("Date.now() / 1000") + 60)
    page.keyboard.press("Space")
    leaders = set()
    for _ in range(60):
        page.clock.run_for(400)
        in_ring = page.locator("#stage .is-leader").count()
        assert page.locator("#log .chip.leader").count() == in_ring
        leaders.add(in_ring)
    assert leaders == {0, 1}


def test_playback_can_be_slowed_paused_and_resumed(show):
    page = show(render(small()))
    page.clock.install()
    page.clock.pause_at(page.evaluate("Date.now() / 1000") + 60)
    page.get_by_label("speed").select_option("0.25")
    page.locator("h1").click()
    for key in ("Home", "PageDown", "Space"):
        page.keyboard.press(key)
    page.clock.run_for(1700)  # 85 % of a slowed step, when the AppendEntries is on its link
    packet = page.locator("#stage .packet circle")
    before = packet.get_attribute("cx")
    page.clock.run_for(100)
    assert packet.get_attribute("cx") != before
    page.keyboard.press("Space")
    page.clock.run_for(50)
    frozen = packet.get_attribute("cx")
    page.clock.run_for(1000)
    assert packet.get_attribute("cx") == frozen
    page.get_by_label("speed").select_option("4")
    page.locator("#play").click()
    page.clock.run_for(1000)
    expect_step(page, 5)
    expect(page.locator("#play")).to_have_text("play")


def test_timeline_zooms_pans_and_selects_a_step(show, run):
    page = show(render(run))
    tick = page.locator("#picture .tick").first
    page.keyboard.press("Home")
    page.keyboard.press("0")
    expect_step(page, 0)
    page.locator("#picture").click(position={"x": 1200, "y": 50})
    expect(page.locator("body")).not_to_have_attribute("data-step", "0")
    whole = tick.text_content()
    page.mouse.wheel(0, -600)
    expect(tick).not_to_have_text(whole)
    left, box = tick.get_attribute("x"), page.locator("#picture").bounding_box()
    page.mouse.move(600, box["y"] + 50)
    page.mouse.down()
    page.mouse.move(637, box["y"] + 50)
    page.mouse.up()
    expect(tick).not_to_have_attribute("x", left)


def test_document_without_timers_or_progress_renders_as_text_only(show):
    page = show(render(evil()))
    expect_step(page, 5)
    expect(page.locator("#verdict")).to_contain_text("<script>alert(1)")
    expect(page.locator("#stage .member")).to_have_count(2)
    expect(page.locator("script, img")).to_have_count(2)


def test_page_is_accessible_in_both_themes_and_fits_a_phone(show):
    page = show(render(small()))
    for background in ("255, 255, 255", "20, 24, 29"):
        expect(page.locator("body")).to_have_css("background-color", re.compile(background))
        found = Axe().run(page)
        assert found.violations_count == 0, found.generate_report()
        page.keyboard.press("d")
    page.set_viewport_size({"width": 390, "height": 844})
    assert_on_first_screen(page)


def test_guided_scenario_steps_by_narration_or_by_message(show):
    lecture = LECTURES["election"]
    page = show(render(record_lecture(lecture)))
    page.emulate_media(reduced_motion="reduce")
    assert_on_first_screen(page, "#caption", "#stage", "#logs-legend")
    for _, narration in lecture.steps[1:3]:
        page.keyboard.press("ArrowRight")
        expect(page.locator("#caption-text")).to_have_text(narration)
    expect(page.locator("#stage .is-candidate")).to_have_count(1)
    expect(page.locator("#stage .packet.vote")).to_have_count(4)
    expect(page.locator("#stage .packet.vote path")).to_have_count(4)
    page.get_by_label("every message").check()
    page.keyboard.press("ArrowRight")
    expect(page.locator("#caption-text")).to_contain_text("n2 receives RequestVote from n1")


def test_a_run_of_bare_cores_counts_steps_and_shows_no_seconds(show):
    page = show(render(record_schedule(["cluster 3 chance 0", "timeout n1", "stabilize"], make_core, "x")))
    page.get_by_label("every message").check()
    for key in ("End", "ArrowLeft", "0"):
        page.keyboard.press(key)
    expect(page.locator("#carried")).to_contain_text("\u2192")
    expect(page.locator("#picture .tick").last).to_have_text("step 3")
    expect(page.locator("#where")).to_have_text(re.compile(r"^Event \d+ of \d+$"))
    texts = page.locator("#picture, #where, #carried, #around").all_text_contents()
    assert not re.search(r"\d\.\d{3}|\d s\b", " ".join(texts))


def test_split_vote_shows_each_vote_and_counts_only_those_that_have_arrived(show):
    page = show(render(record_lecture(LECTURES["split-vote"])))
    for step, tally in ((3, 1), (4, 2)):
        page.locator("#position").fill(str(step))
        expect(page.locator("body")).to_have_attribute("data-chapter", str(step + 1))
        expect(page.locator("#stage [data-member=n1] .ballot .granted")).to_have_count(tally)
        expect(page.locator("#stage .ballot text")).to_have_text(["voted for n1", "voted for n2"])


def test_member_that_reports_no_state_is_not_drawn_as_empty(show):
    document = small()
    document["steps"] = [{"t": 0.1, "lane": 0, "text": "starts", "set": {"state": "up", "role": "running"}}]
    page = show(render(document | {"failure": None}))
    expect(page.locator("#stage [data-log]").first).to_have_text("n1log not visible")
    expect(page.locator("#stage [data-member]").first).to_have_attribute("aria-label", "n1: running")


def test_a_long_request_does_not_break_its_outcome_inside_the_word(show, run):
    put, *others = run["operations"]
    page = show(render(run | {"operations": [put | {"text": "long " * 300, "outcome": "unknown"}, *others]}))
    page.keyboard.press("End")
    lines = """(cell) => {
        const text = document.createRange();
        text.selectNodeContents(cell);
        return text.getClientRects().length;
    }"""
    expect(page.locator("#requests .outcome-unknown")).to_have_count(1)
    assert page.locator("#requests .outcome-unknown").evaluate(lines) == 1


def test_a_long_note_is_folded(show, run):
    page = show(render(run | {"notes": ["short", "options: " + "limit=1 " * 100]}))
    expect(page.locator("#notes summary")).to_have_count(1)
    assert len(page.locator("#notes").inner_text()) < 100
