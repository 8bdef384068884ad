"""The course's site: the bytes and the time from opening an exercise to its first verdict.

Run ``python bench/course_site.py``. Needs npm and ``chromium``. The server does not compress.
"""

import os
import shutil
import tempfile
import threading
import time
from pathlib import Path

import psutil
from playwright.sync_api import Response, sync_playwright

from raftkv.classroom.exercise import lessons
from raftkv.classroom.site.builder import site_server, write_site

EXERCISE = 6


def browser_seconds() -> float:
    """Return the CPU time that the browser's processes have used."""
    return sum(
        sum(one.cpu_times()[:2]) for one in psutil.Process().children(recursive=True) if "chrom" in one.name()
    )


def measure(url: str) -> None:
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        responses: list[Response] = []
        page.context.on("response", lambda response: responses.append(response))  # noqa: PLW0108
        page.set_default_timeout(600_000)
        begun, used = time.perf_counter(), browser_seconds()

        def report(moment: str) -> None:
            print(f"{moment}: {time.perf_counter() - begun:.1f} s, {browser_seconds() - used:.1f} CPU s")

        page.goto(f"{url}#write/{EXERCISE}")
        page.wait_for_selector("#task h1")
        report("task shown")
        page.press(".cm-content", "ControlOrMeta+a")
        page.keyboard.insert_text(lessons()[EXERCISE].answer)
        for moment in ("first verdict", "second verdict"):
            page.click("#check")
            page.wait_for_selector("#result.right")
            report(moment)
        sizes = (int(one.headers["content-length"]) for one in responses if one.url.startswith(url))
        print(f"downloaded {sum(sizes) / 1e6:.1f} MB; load average {os.getloadavg()[0]:.1f}")


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        write_site(Path(directory), list(lessons().values()), solutions=False)
        with site_server(Path(directory), 0) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            measure(f"http://127.0.0.1:{server.server_port}/")


if __name__ == "__main__":
    main()
