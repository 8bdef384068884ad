"""Links, saved work, downloads and chapter files from the site of a release open on the current site."""

import json
import re
import threading
from itertools import pairwise
from zipfile import ZipFile

import pytest
from playwright.sync_api import expect

from raftkv.classroom.site.builder import site_server
from raftkv.classroom.site.chapter import read_chapters
from tests.checkout import ROOT
from tests.page.course import START_MILLISECONDS, click, link_to, open_tab, shared_script, visit
from tests.page.tab import watch_errors
from tests.release import FIXTURES, RELEASES
from tests.release.browser import DESCRIBE_RUN, second_layer
from tests.release.harness import run


def contents_of(file):
    """Return a fixture's bytes. For an archive, return those of each file in it, without the timestamps."""
    if file.suffix != ".zip":
        return file.read_bytes()
    with ZipFile(file) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def site_fixtures(version):
    return {file.name: contents_of(file) for file in (FIXTURES / version).glob("browser*")}


WITH_A_SITE = [new for old, new in pairwise(RELEASES) if site_fixtures(new) != site_fixtures(old)]
"""The releases to test. One with the same fixtures as the release before would repeat that one's tests."""

WITH_CHAPTERS = [one for one in WITH_A_SITE if one != "0.3.0"]
WITH_PROGRAMS = [one for one in WITH_CHAPTERS if one != "0.4.0"]
WITH_NOTES = [one for one in WITH_PROGRAMS if one != "0.5.0"]
WITH_RUNS = [one for one in WITH_A_SITE if b'/ playground"' in site_fixtures(one)["browser.json"]]

pytestmark = pytest.mark.e2e


@pytest.fixture(params=WITH_A_SITE)
def version(request):
    return request.param


@pytest.fixture
def kept(version):
    return json.loads((FIXTURES / version / "browser.json").read_text(encoding="utf-8"))


@pytest.fixture
def page(course_page):
    """The shared page, with an empty storage before and after the test."""

    def forget_work():
        course_page.evaluate("localStorage.clear()")
        visit(course_page, "write/1")  # the editor holds the work on the exercise that is open

    forget_work()
    yield course_page
    forget_work()


def assert_has_answers(page, answers):
    visit(page, "write/0")
    expect(page.locator("#questions :checked")).to_have_count(8)
    visit(page, "write/6")
    expect(page.locator(".cm-content")).to_contain_text("Zoë's")
    with page.expect_download(timeout=START_MILLISECONDS) as download:
        click(page, "Download")
    with ZipFile(download.value.path()) as archive:
        assert {name: archive.read(name).decode() for name in archive.namelist()} == answers


def facts_of(run):
    """Split each member's label into its facts. Their order in the label is not a part of the shared run."""
    return run | {"members": [sorted(label.replace(": ", ", ").split(", ")) for label in run["members"]]}


def test_share_link_shows_the_run_that_its_sender_saw(page, kept):
    for link in kept["links"]:
        visit(page, link["address"])
        expect(page.locator("#play-view .slot > title")).to_have_text(
            link["run"]["entries"], timeout=START_MILLISECONDS
        )
        assert facts_of(page.evaluate(DESCRIBE_RUN)) == facts_of(link["run"])


def test_saved_work_opens_with_its_hints_and_its_pass(page, kept):
    page.evaluate("(items) => { Object.assign(localStorage, items); }", kept["storage"])
    assert_has_answers(page, kept["answers"])
    expect(page.locator("#hints")).to_contain_text("Hint 1 of 3")
    expect(page.locator("#exercise option:checked")).to_contain_text("✓")


def test_a_new_tab_goes_on_with_the_last_saved_run_of_the_playground(browser, course_url):
    storage = json.loads((ROOT / "tests/page/saved_runs.json").read_text(encoding="utf-8"))
    with browser.new_context() as context:
        page = open_tab(context, f"{course_url}#watch")
        page.evaluate("(items) => { Object.assign(localStorage, items); }", storage)
        visit(page, "play")
        assert shared_script(page) == ["cluster 3", "timeout n1", "stabilize", "propose n1 x=1"]
        expect(page.locator("#core")).to_have_value("paper")
        page.click("#forward")
        expect(page.locator("#move")).to_have_text("4: heal")
        click(page, "Saved runs")
        expect(page.locator("#run-list li")).to_have_count(2)
        page.locator("#run-list button").last.click()
        expect(page.locator("#play-view .member")).to_have_count(5)


@pytest.mark.parametrize("version", WITH_RUNS)
def test_each_saved_run_is_listed_and_opens_where_it_was_left(browser, course_url, kept):
    (saved,) = (json.loads(value) for key, value in kept["storage"].items() if key.endswith(" playground"))
    with browser.new_context() as context:
        page = open_tab(context, f"{course_url}#{link_to('raftkv', ['cluster 3'])}")
        for number, one in enumerate(saved):
            page.evaluate("(items) => { Object.assign(localStorage, items); }", kept["storage"])
            click(page, "Saved runs")
            page.locator("#run-list button").nth(number).click()
            assert shared_script(page) == one["script"][: one["position"] + 1]
            expect(page.locator("#moment")).to_have_attribute("max", str(len(one["script"]) - 1))
            expect(page.locator("#core")).to_have_value(one["core"])


def test_downloaded_archive_can_be_uploaded(page, kept, version):
    page.locator("#files").set_input_files(FIXTURES / version / "browser-download.zip")
    expect(page.locator("#notice")).to_contain_text("Loaded", timeout=START_MILLISECONDS)
    assert_has_answers(page, kept["answers"])


@pytest.mark.parametrize("version", WITH_CHAPTERS)
def test_the_address_of_each_chapter_opens_a_chapter_of_its_own(page, kept):
    titles = set()
    released = kept["chapters"].keys() - {"own", "own-programs"}
    for name in released:
        visit(page, "")
        visit(page, f"learn/{name}")
        expect(page.locator("#screen-title")).to_be_visible()
        titles.add(page.locator("#chapter-title").text_content())
    assert len(titles) == len(released)


@pytest.mark.parametrize("version", WITH_NOTES)
def test_the_address_of_each_screen_opens_the_same_screen(page, kept):
    for name in sorted(kept["chapters"].keys() - {"own", "own-programs"}):
        for address, title in kept["chapters"][name].items():
            visit(page, f"learn/{name}/{address}")
            expect(page.locator("#screen-title")).to_have_text(title)
            assert page.evaluate("location.hash") == f"#learn/{name}/{address}"


@pytest.mark.parametrize("version", WITH_CHAPTERS)
def test_saved_progress_shows_the_finished_chapters_and_leads_to_the_current_one(page, kept):
    page.evaluate("(items) => { Object.assign(localStorage, items); }", kept["storage"])
    visit(page, "")
    expect(page.locator("#path .done")).to_have_count(len(kept["progress"]["done"]))
    page.get_by_role("link", name=re.compile("^Continue")).click()
    expect(page).to_have_url(re.compile(f"#learn/{kept['progress']['current']}/"))


@pytest.mark.parametrize("version", WITH_PROGRAMS)
def test_saved_moves_and_repairs_are_still_there(page, kept):
    page.evaluate("(items) => { Object.assign(localStorage, items); }", kept["storage"])
    for address in kept["challenges"]["moved"]:
        visit(page, f"learn/{address}")
        expect(page.get_by_role("button", name="Undo", exact=True)).to_be_enabled(timeout=START_MILLISECONDS)
    visit(page, f"learn/{kept['challenges']['repaired']}")
    click(page, "Edit the program")
    expect(page.locator("#repair-editor .cm-content")).to_contain_text("# Zoë's")


@pytest.mark.parametrize("version", WITH_NOTES)
def test_a_teachers_chapters_keep_their_notes_and_optional_screens(kept, version, tmp_path):
    with ZipFile(FIXTURES / version / "browser-chapters.zip") as archive:
        archive.extractall(tmp_path)
    assert second_layer(tmp_path) == kept["second layer"]


@pytest.mark.parametrize("version", WITH_CHAPTERS)
def test_a_teachers_chapters_build_a_site_with_all_their_screens(browser, kept, version, tmp_path):
    with ZipFile(FIXTURES / version / "browser-chapters.zip") as archive:
        archive.extractall(tmp_path / "mine")
    run(tmp_path, "learn", "site", "site", "--chapters", "mine")
    with site_server(tmp_path / "site", 0) as server, browser.new_context(reduced_motion="reduce") as context:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page = context.new_page()
        errors = watch_errors(page)
        try:
            page.goto(f"http://127.0.0.1:{server.server_port}/")
            page.wait_for_selector("#path summary")
            for name, titles in kept["chapters"].items():
                # Release 0.4.0 had no named screens, so its fixture has a list.
                for address, title in titles.items() if isinstance(titles, dict) else enumerate(titles, 1):
                    visit(page, f"learn/{name}/{address}")
                    expect(page.locator("#screen-title")).to_have_text(title, timeout=START_MILLISECONDS)
            chapters = read_chapters(tmp_path / "mine")
            visit(page, f"learn/{chapters[-1].name}/99")  # the last summary lists all rules
            rules = [
                re.sub("[*`]", "", one.rule) for chapter in chapters for one in chapter.screens if one.rule
            ]
            expect(page.locator("#lesson ul").last.locator("li")).to_have_text(rules)
            assert errors == []
        finally:
            server.shutdown()
