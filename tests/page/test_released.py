"""Share links, saved work and downloads from the site of a release open on the current site."""

import json
from zipfile import ZipFile

import pytest
from playwright.sync_api import expect

from tests.page.course import START_MILLISECONDS, click, visit
from tests.release import FIXTURES, RELEASES
from tests.release.browser import DESCRIBE_RUN

WITHOUT_A_SITE = ("0.1.0", "0.2.0")

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.parametrize("version", [one for one in RELEASES if one not in WITHOUT_A_SITE]),
]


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


def test_share_link_shows_the_run_that_its_sender_saw(page, kept):
    for link in kept["links"]:
        visit(page, link["address"])
        expect(page.locator("#play-view .slot > title")).to_have_text(
            link["run"]["entries"], timeout=START_MILLISECONDS
        )
        assert page.evaluate(DESCRIBE_RUN) == link["run"]


def test_saved_work_opens_with_its_hints_and_its_pass(page, kept):
    page.evaluate("(items) => { Object.assign(localStorage, items); }", kept["storage"])
    assert_has_answers(page, kept["answers"])
    expect(page.locator("#hints")).to_contain_text("Hint 1 of 3")
    expect(page.locator("#exercise option:checked")).to_contain_text("✓")


def test_downloaded_archive_can_be_uploaded(page, kept, version):
    page.locator("#files").set_input_files(FIXTURES / version / "browser-download.zip")
    expect(page.locator("#notice")).to_contain_text("Loaded", timeout=START_MILLISECONDS)
    assert_has_answers(page, kept["answers"])
