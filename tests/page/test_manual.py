"""The documentation site: it builds without warnings, and works under a path with other hosts blocked."""

import os
import re
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from playwright.sync_api import expect

from raftkv.classroom.grading.wheel import WHEEL_NAME
from raftkv.classroom.site.builder import site_server
from raftkv.classroom.site.chapter import read_chapters
from tests.docs.flows import drawn
from tests.page.course import assert_servers_apart, misplaced_servers
from tests.page.tab import PROJECTOR, assert_on_first_screen, watch_errors
from tests.programs import require

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"

DIAGRAMS = {
    path.relative_to(DOCS).with_suffix(".html").as_posix(): found
    for path in DOCS.rglob("*.md")
    if (found := re.findall(r"^```mermaid\n(.*?)^```$", path.read_text("utf-8"), re.M | re.S))
}

EXTERNAL = re.compile(r"<(?:script|link|img|iframe|source)\b[^>]*?(?:src|href)=[\"']?(?:https?:)?//[^>]*>")
"""Matches a tag that makes a browser fetch from another host."""

OPEN_SHADOW_ROOTS = """
    const attach = Element.prototype.attachShadow;
    Element.prototype.attachShadow = function () { return attach.call(this, { mode: "open" }); };
"""
"""Material puts each diagram into a closed shadow root, where a test could not read it."""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    require("npm")
    directory = tmp_path_factory.mktemp("manual") / "any" / "path"
    done = subprocess.run(
        [sys.executable, "-P", "-m", "mkdocs", "build", "--strict", "--site-dir", str(directory)],
        cwd=ROOT,
        env=os.environ | {"NO_MKDOCS_2_WARNING": "1"},  # a notice about MkDocs itself
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return directory


@pytest.fixture(scope="module")
def url(site):
    with site_server(site.parents[1], 0) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/any/path/"
        server.shutdown()


@pytest.fixture
def page(browser):
    context = browser.new_context(viewport=PROJECTOR, reduced_motion="reduce")
    context.route(re.compile(r"^https?://(?!127\.0\.0\.1:)"), lambda route: route.abort())
    context.add_init_script(OPEN_SHADOW_ROOTS)
    page = context.new_page()
    errors = watch_errors(page)
    yield page
    context.close()
    assert errors == []


def test_site_has_every_page_and_no_external_resources(site):
    pages = {path.relative_to(site).as_posix(): path.read_text("utf-8") for path in site.rglob("*.html")}
    sources = {path.relative_to(DOCS) for path in DOCS.rglob("*.md")} | {Path("CHANGELOG.md")}
    assert {path.with_suffix(".html").as_posix() for path in sources} <= pages.keys()
    assert [name for name, text in pages.items() if EXTERNAL.search(text)] == []
    assert r"SEED\|" not in pages["reference/commands.html"]
    for name in ("monitoring/alerts.yml", "monitoring/dashboard.json", "deployment/raftkv.service"):
        assert (site / name).is_file()


def test_external_resources_are_detected():
    assert EXTERNAL.search('<script async src="https://example.com/x.js"></script>')
    assert EXTERNAL.search("<link rel=stylesheet href=//fonts.example.com/css>")
    assert not EXTERNAL.search('<a href="https://example.com/">there</a><script src="assets/x.js"></script>')


def assert_drawn(page, url, name):
    page.goto(url + name)
    pictures = page.locator("div.mermaid svg")
    expect(pictures).to_have_count(len(DIAGRAMS[name]))
    for picture, diagram in zip(pictures.all(), DIAGRAMS[name], strict=True):
        assert drawn(" ".join(picture.locator("text").all_text_contents())) == drawn(diagram)


def test_mermaid_draws_one_diagram_and_parses_all(page, url):
    assert_drawn(page, url, "guide/put.html")
    page.evaluate("all => Promise.all(all.flat().map((one) => mermaid.parse(one)))", list(DIAGRAMS.values()))


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_every_diagram_is_drawn(page, url, scheme):
    page.emulate_media(color_scheme=scheme)
    for name in DIAGRAMS:
        assert_drawn(page, url, name)


def test_manual_has_the_chapters_with_still_pictures_even_as_files(page, site):
    for chapter in read_chapters():
        page.goto((site / "chapters" / f"{chapter.name}.html").as_uri())
        expect(page.locator("article")).to_contain_text(chapter.screens[-1].title)
        if with_programs := [one for one in chapter.screens if one.programs]:
            for one in with_programs:
                expect(page.locator("article")).to_contain_text(one.programs.setup.source)
            continue
        rings = page.locator(".still .members")
        counts = [
            4 if one.task else (0 if one.test else len(one.steps)) + bool(one.question)
            for one in chapter.screens
        ]
        expect(rings).to_have_count(sum(counts))
        assert_servers_apart(rings.last)
        assert [problem for ring in rings.all() for problem in misplaced_servers(ring)] == []
        expect(page.locator(".still .slot:not(:has(.label, .absent))")).to_have_count(0)


def test_manual_and_course_link_to_each_other(page, url):
    page.goto(url)
    page.locator("article").get_by_role("link", name="Open the course").click()
    expect(page.get_by_role("heading", name="Learn Raft by breaking it")).to_be_visible()
    page.set_viewport_size({"width": 375, "height": 700})
    assert_on_first_screen(page, "#bar nav a:last-child")
    page.get_by_role("link", name="Manual").click()
    expect(page).to_have_url(f"{url}index.html")


def test_site_shows_the_install_command_with_its_own_address(page, url, site):
    requested = []
    page.on("request", lambda request: requested.append(request.url))
    page.goto(f"{url}quick-start.html")
    page.get_by_role("link", name="the install command").click()
    wheel = f"learn/raftkv-site/{WHEEL_NAME}"
    for installer in ("uv tool", "pipx", "pip"):
        expect(page.get_by_role("dialog")).to_contain_text(f"{installer} install {url}{wheel}")
    assert (site / wheel).is_file() and url + wheel not in requested
    page.get_by_role("button", name="Close").click()
    page.get_by_role("link", name="Install it").click()
    page.get_by_role("link", name="the drills").click()
    page.wait_for_url(f"{url}drills.html")
    page.goto(f"{url}learn/index.html")
    page.wait_for_selector("#path summary")
    page.evaluate("location.hash = '#drills'")
    page.wait_for_url(f"{url}drills.html")


@pytest.mark.parametrize("start", ["learn/index.html#learn/controllers/end", "chapters/controllers.html"])
def test_the_last_screen_of_the_course_leads_to_the_recipes(page, url, start):
    page.goto(url + start)
    page.get_by_role("link", name="recipes", exact=True).click()
    page.wait_for_url(f"{url}recipes.html")
