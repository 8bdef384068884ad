"""Takes the screenshots in docs/images: ``python -m tests.page.pictures [DIRECTORY]``. Needs ``chromium``."""

import re
import sys
import tempfile
import threading
from pathlib import Path

from playwright.sync_api import Page, expect, sync_playwright

from raftkv.classroom.answer import Answer, load
from raftkv.classroom.drawing import drawings
from raftkv.classroom.exercise import Effort, lessons
from raftkv.classroom.lecture import LECTURES, record_lecture
from raftkv.classroom.page import page as failure_page
from raftkv.classroom.site.builder import site_server, write_site
from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.viewer import render
from tests.page.tab import PROJECTOR, Tab
from tests.programs import require

IMAGES = Path(__file__).parents[2] / "docs" / "images"
WRONG = Path(__file__).parents[1] / "classroom" / "wrong" / "06" / "counts_older_terms.py"


def cluster_picture(page: Page, work: Path, images: Path) -> None:
    """Photograph the guided scenario of a partitioned leader."""
    (work / "scenario.html").write_text(
        render(record_lecture(LECTURES["partitioned-leader"])), encoding="ascii"
    )
    page.goto((work / "scenario.html").as_uri())
    page.locator("#position").fill("5")
    expect(page.locator("#caption-text")).to_contain_text("n4 commits x=3")
    page.locator("#cluster").screenshot(path=images / "cluster.png")


def failure_picture(page: Page, work: Path, images: Path) -> None:
    """Photograph the failure page of a wrong answer to exercise 6."""
    lesson, answer = lessons()[6], load(WRONG)
    assert isinstance(answer, Answer)
    card = lesson.exercise.check(answer, Effort())
    assert card is not None
    title, drawn = f"Exercise 6, {lesson.exercise.title}", drawings(lesson, answer, card)
    (work / "failure.html").write_text(failure_page(card, title, drawn, WRONG.read_text()), encoding="utf-8")
    page.goto((work / "failure.html").as_uri())
    page.screenshot(path=images / "card.png")


def site_pictures(page: Page, work: Path, images: Path) -> None:
    """Photograph Figure 8 in the playground with a wrong commit rule, and a challenge that has been won."""
    write_site(work / "site", [lessons()[6]], solutions=False)
    with site_server(work / "site", 0) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page.goto(f"http://127.0.0.1:{server.server_port}/#write/6")
        page.locator(".cm-content").press("ControlOrMeta+a")
        page.keyboard.insert_text(WRONG.read_text(encoding="utf-8"))
        page.evaluate("location.hash = 'play/scenario/figure-8/10'")
        expect(page.locator("#invariants")).to_contain_text("have held", timeout=300_000)
        page.get_by_label("Core").select_option("6")
        expect(page.locator("#invariants")).to_contain_text("is lost")
        page.screenshot(path=images / "playground.png")
        page.evaluate("location.hash = 'learn/committing/3'")
        page.get_by_role("button", name="Show me").click()
        page.locator("#lesson .won").wait_for(timeout=300_000)
        page.screenshot(path=images / "site.png", animations="disabled")
        server.shutdown()


def live_pictures(page: Page, work: Path, images: Path) -> None:
    """Photograph a real cluster while it is healthy, partitioned, and paused at an election."""
    cluster = LocalCluster.open_or_create(work / "cluster", 3, free_ports(6), chaos=True)
    cluster.up()
    try:
        tab = Tab(page, cluster)
        tab.open(f"#token={cluster.layout.token_file.read_text().strip()}")
        leader = tab.leader()
        others = sorted({"n1", "n2", "n3"} - {leader})
        put(tab, leader, "x", "1")
        put(tab, leader, "y", "2")
        page.screenshot(path=images / "page-light.png")
        for other in others:
            link = page.locator(f"[data-link={'-'.join(sorted([leader, other]))}]")
            link.click()
            expect(link).to_have_class("link cut")
        expect(tab.follows(others[0])).to_have_text(re.compile("|".join(others)))
        put(tab, others[0], "x", "3")
        page.screenshot(path=images / "page-partition.png")
        page.emulate_media(color_scheme="dark")
        page.locator("h1").click()
        while "RequestVote from" not in page.locator("#caption-text").inner_text():
            shown = page.locator("body").get_attribute("data-step") or ""
            page.keyboard.press("ArrowLeft")
            expect(page.locator("body")).not_to_have_attribute("data-step", shown)
        page.screenshot(path=images / "page-back.png")
    finally:
        cluster.down()


def put(tab: Tab, member: str, key: str, value: str) -> None:
    """Write a key through the page, and wait until a majority shows it as committed."""
    tab.page.locator("#key").fill(key)
    tab.page.locator("#value").fill(value)
    tab.page.get_by_label("via").select_option(member)
    tab.click("put")
    expect(
        tab.page.locator(".slot", has_text=f"put {key} {value}").locator(".committed").nth(1)
    ).to_be_attached()


def main() -> None:
    """Write all pictures."""
    images = Path(sys.argv[1]) if sys.argv[1:] else IMAGES
    with tempfile.TemporaryDirectory() as work, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=require("chromium"))
        for take in (cluster_picture, failure_picture, site_pictures, live_pictures):
            take(browser.new_page(viewport=PROJECTOR), Path(work), images)
        browser.close()


if __name__ == "__main__":
    main()
