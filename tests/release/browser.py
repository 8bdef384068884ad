"""Records what users keep from the course's site.

A student has share links, saved work and progress, and a downloaded archive. A teacher has chapter files.

It needs npm and Chromium. ``tests/page/test_released.py`` opens the fixtures on the current site.
"""

import json
import shutil
import threading
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

from raftkv.classroom.exercise import lessons
from raftkv.classroom.site.builder import site_server, write_site
from tests.page.course import SITE_PATH, START_MILLISECONDS, click, make_move, visit
from tests.programs import require
from tests.release.harness import run

PICTURE = (
    '<svg xmlns="http://www.w3.org/2000/svg" width="40" height="20"><rect width="40" height="20"/></svg>'
)

DESCRIBE_RUN = """() => {
    const all = (selector) => [...document.querySelectorAll(`#play-view ${selector}`)];
    return {
        core: document.querySelector("#core").value,
        members: all("[data-member]").map((one) => one.getAttribute("aria-label")),
        entries: all(".slot > title").map((one) => one.textContent),
        cut: all(".link.cut").map((one) => one.dataset.link),
        held: document.querySelector("#held").textContent,
    };
}"""


def share(page):
    """Return the address that Share gives, and the run as the page shows it."""
    click(page, "Share")
    expect(page.locator("#shared")).to_be_visible()
    address = page.get_by_label("Link", exact=True).input_value().partition("#")[2]
    return {"address": address, "run": page.evaluate(DESCRIBE_RUN)}


def record_links(page):
    visit(page, "play/scenario/partitioned-leader/1")
    page.locator("#play-view [data-link=n1-n2]").press("Enter")
    expect(page.locator("#play-view .link.cut")).to_have_count(1)
    page.get_by_label("Command to write").fill("y=7")
    page.keyboard.press("Enter")
    packets = page.locator("#play-view .members .packet")
    expect(packets).to_have_count(3)
    for choice, left in (("Drop", 2), ("Delay until released", 1)):
        packets.first.press("Enter")
        click(page, choice)
        expect(packets).to_have_count(left)
    click(page, "Add a member")
    expect(page.locator("#play-view [data-member=n6]")).to_be_visible()
    own_moves = share(page)
    visit(page, "play/scenario/figure-8/10")
    expect(page.locator("#play-view [data-member=n5]")).to_have_attribute("aria-label", "n5: term 5, leader")
    return [own_moves, share(page)]


def record_work(page, archive):
    """Solve exercises 0 and 6, with one hint each, and download the answers. Return them by file name."""
    answers = {}
    for number in (0, 6):
        lesson = lessons()[number]
        name, source = f"{lesson.name}.py", lesson.answer + "# Zoë's\n"
        answers[name] = source
        visit(page, f"write/{number}")
        upload = {"name": name, "mimeType": "text/plain", "buffer": source.encode()}
        page.locator("#files").set_input_files(upload)
        expect(page.locator("#notice")).to_contain_text(f"Loaded {name}")
        click(page, "Hint")
        click(page, "Check")
        expect(page.locator("#result h2")).to_contain_text("Right")
    with page.expect_download() as download:
        click(page, "Download")
    download.value.save_as(archive)
    return answers


def record_chapters(directory, archive):
    """Copy the chapters and add two, as a teacher does. Return each chapter's titles by address."""
    from raftkv.classroom.site.chapter import read_chapters

    build = ("learn", "site", "teacher's site", "--chapters", "chapters")
    run(directory, *build)
    shutil.copy(Path(__file__).with_name("own_chapter.md"), directory / "chapters" / "20-own.md")
    shutil.copy(Path(__file__).with_name("own_programs.md"), directory / "chapters" / "21-own-programs.md")
    (directory / "chapters" / "plan.svg").write_text(PICTURE, encoding="utf-8")
    run(directory, *build)
    shutil.make_archive(archive.with_suffix(""), "zip", directory / "chapters")
    chapters = read_chapters(directory / "chapters")
    return {
        chapter.name: {screen.address: screen.title for screen in chapter.screens} for chapter in chapters
    }


def second_layer(directory):
    """Return the titles of the notes by screen, and the optional screens, of a directory of chapters."""
    from raftkv.classroom.site.chapter import read_chapters

    screens = {
        f"{chapter.name}/{screen.address}": screen
        for chapter in read_chapters(directory)
        for screen in chapter.screens
    }
    return {
        "notes": {name: [note.title for note in one.notes] for name, one in screens.items() if one.notes},
        "optional": [name for name, one in screens.items() if one.is_optional],
    }


def record_challenges(page):
    """Make a move in a challenge of each part, and begin a repair. Return their addresses."""
    moved, repaired = ["elections/3", "etcd/2"], "watches/4"
    visit(page, f"learn/{moved[0]}")
    make_move(page, "n1", "Time out: start an election")
    visit(page, f"learn/{moved[1]}")
    make_move(page, "", "Step Ann")
    visit(page, f"learn/{repaired}")
    click(page, "Edit the program")
    page.locator("#repair-editor .cm-content").click()
    page.keyboard.press("Control+End")
    page.keyboard.insert_text("  # Zoë's")
    return {"moved": moved, "repaired": repaired}


def record_progress(page):
    """Finish two chapters, and stop in a third."""
    done, current = ["one-server", "elections"], "committing"
    for name in done:
        visit(page, f"learn/{name}")
        for dot in page.locator("#dots a").evaluate_all("(dots) => dots.map((dot) => dot.hash)"):
            visit(page, dot)
        expect(page.locator("#screen-title")).to_have_text("What you found out")
    visit(page, f"learn/{current}/1")
    while page.url.endswith("/1"):
        page.keyboard.press("PageDown")
    return {"done": done, "current": current}


def record(scratch, fixtures):
    write_site(scratch / SITE_PATH, list(lessons().values()), solutions=False)
    expect.set_options(timeout=START_MILLISECONDS)
    with site_server(scratch, 0) as server, sync_playwright() as playwright:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        browser = playwright.chromium.launch(executable_path=require("chromium"))
        page = browser.new_page(reduced_motion="reduce")
        page.set_default_timeout(START_MILLISECONDS)
        page.goto(f"http://127.0.0.1:{server.server_port}/{SITE_PATH}/")
        expect(page.locator("body")).to_have_attribute("data-python", "ready")
        kept = {
            "links": record_links(page),
            "answers": record_work(page, fixtures / "browser-download.zip"),
            "challenges": record_challenges(page),
            "progress": record_progress(page),
            "chapters": record_chapters(scratch, fixtures / "browser-chapters.zip"),
            "second layer": second_layer(scratch / "chapters"),
            "storage": page.evaluate("({ ...localStorage })"),
        }
        server.shutdown()
    (fixtures / "browser.json").write_text(json.dumps(kept, indent=1) + "\n", encoding="utf-8")
