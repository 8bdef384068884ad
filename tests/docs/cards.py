"""Redraws the failure report in docs/course/teacher.md: ``python -m tests.docs.cards``. Needs Chromium.

The image is the page that ``raftkv learn show`` writes for a wrong answer from the tests.
"""

import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from playwright.sync_api import sync_playwright

ROOT = Path(__file__).parents[2]
IMAGE = ROOT / "docs" / "images" / "card.png"
ANSWER = ROOT / "tests" / "classroom" / "wrong" / "02" / "votes_for_all.py"


def main() -> None:
    """Write the page and take a screenshot of the report and the first timeline."""
    with TemporaryDirectory() as workspace, sync_playwright() as playwright:
        shutil.copy(ANSWER, Path(workspace, "ex02_vote.py"))
        show = [sys.executable, "-m", "raftkv", "learn", "show", "2"]
        subprocess.run(show, cwd=workspace, check=True, stdout=subprocess.DEVNULL)
        program = shutil.which("chromium") or shutil.which("google-chrome")
        browser = playwright.chromium.launch(executable_path=program)
        tab = browser.new_page(viewport={"width": 960, "height": 1040}, color_scheme="light")
        tab.goto(Path(workspace, "ex02_vote.html").as_uri())
        tab.screenshot(path=IMAGE)
        browser.close()


if __name__ == "__main__":
    main()
