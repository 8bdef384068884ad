"""A site is published again over an old one, whose files are in the browser's cache."""

import gzip
import json
import os
import re
import shutil
import threading

import pytest
from playwright.sync_api import expect

from raftkv.classroom.site.builder import ASSETS, _index, site_server
from tests.page.course import SITE_PATH, page_without_python, visit

pytestmark = pytest.mark.e2e

LONG_AGO = 1_000_000_000
"""The old files' time. A browser uses such a file for a long time without asking the server."""


@pytest.fixture
def site(course_root, tmp_path):
    """A copy of the site that was published long ago."""
    shutil.copytree(course_root / SITE_PATH, tmp_path, dirs_exist_ok=True)
    for file in tmp_path.rglob("*"):
        os.utime(file, (LONG_AGO, LONG_AGO))
    return tmp_path


@pytest.fixture
def page(browser, site):
    """The old site's front page. ``sessionStorage.loads`` counts how often it has been loaded."""
    with site_server(site, 0) as server, page_without_python(browser, reduced_motion="reduce") as page:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page.add_init_script(
            "if (location.host && self === top) sessionStorage.loads = Number(sessionStorage.loads ?? 0) + 1"
        )
        page.goto(f"http://127.0.0.1:{server.server_port}/")
        page.wait_for_selector("#path summary")
        yield page
        server.shutdown()


def publish_data(site):
    file = site / ASSETS / "course.bin"
    course = json.loads(gzip.decompress(file.read_bytes())) | {"version": "new"}
    file.write_bytes(gzip.compress(json.dumps(course).encode()))


def publish(site):
    """Publish a build with one changed script, which is imported only by other scripts."""
    publish_data(site)
    (site / "index.html").write_bytes(_index([], "", "new"))
    with (site / ASSETS / "picture.js").open("a", encoding="utf-8") as script:
        script.write('document.title = "new";')


def come_back(page):
    url = page.url
    page.goto("about:blank")
    page.goto(url, wait_until="commit")


def test_every_script_and_style_has_the_version_in_its_address(page):
    for address, part in (("learn/etcd/2", "#programs .listing"), ("write/6", ".cm-content")):
        visit(page, address)
        page.wait_for_selector(part)
    urls = page.evaluate("performance.getEntriesByType('resource').map((one) => one.name)")
    (version,) = {url.partition("?v=")[2] for url in urls if re.search(r"\.(js|css)\b", url)}
    assert version


def test_a_cached_page_that_meets_newer_data_reloads_once_and_gets_the_new_scripts(page, site):
    publish(site)
    come_back(page)
    page.wait_for_selector("#path summary")
    assert (page.title(), page.evaluate("sessionStorage.loads")) == ("new", "3")


def test_an_open_page_reloads_when_it_needs_more_files(page, site):
    publish(site)
    page.evaluate("location.hash = 'learn/etcd/2'")
    expect(page).to_have_title("new")
    expect(page.locator("#programs .listing")).to_be_visible()


def test_an_upload_that_is_half_done_causes_only_one_reload(page, site):
    publish_data(site)
    come_back(page)
    page.wait_for_selector("#path summary")
    assert page.evaluate("sessionStorage.loads") == "3"
