"""Draws cards for docs/course/lessons.md: ``python -m tests.docs.cards``; needs a browser, as tests/page does.

Each is what ``raftkv learn show`` writes for a wrong answer of the tests, without the drawing of its run.
"""

import shutil
import sys
from pathlib import Path

from playwright.sync_api import sync_playwright

from raftkv.classroom.exercise import lessons
from raftkv.classroom.page import page
from tests.classroom.test_exercises import HERE, check

IMAGES = HERE.parents[1] / "docs" / "images"

CARDS = (
    (6, "counts_older_terms"),
    (7, "ends_at_the_damage"),
    (8, "applies_again"),
    (10, "no_room_no_matter"),
)
"""Exercises, and which wrong answer to them is shown."""

WIDTH = 780
SMALLER = "body { font-size: 14px; margin: 1em auto }"
"""So that no picture is larger than 100 kB."""


def write(folder: Path) -> list[Path]:
    """Draw all cards into a folder and return their files."""
    program = shutil.which("chromium") or shutil.which("google-chrome")
    files = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program)
        tab = browser.new_page(viewport={"width": WIDTH, "height": 100}, color_scheme="light")
        for number, name in CARDS:
            card = check(number, HERE / "wrong" / f"{number:02}" / f"{name}.py")
            assert card is not None, "it is a wrong answer"
            tab.set_content(page(card, f"Exercise {number}, {lessons()[number].exercise.title}"))
            tab.add_style_tag(content=SMALLER)
            files.append(folder / f"card-{number:02}.png")
            tab.screenshot(path=files[-1], full_page=True)
        browser.close()
    return files


if __name__ == "__main__":
    for file in write(IMAGES):
        sys.stdout.write(f"{file.name}: {file.stat().st_size} bytes\n")
