"""CPU cost of the live page, and how soon it shows a new leader.

    .venv/bin/python bench/page.py [--nodes N] [--seconds S] [--kills K]

Opens the page of a temporary local cluster in ``chromium``. Prints each member's CPU use without the page,
with the page idle, and with the page putting ten keys a second. Then it kills the leader repeatedly, and
prints the time until the election (from the new leader's log) and from then until the page shows it.
"""

import argparse
import re
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from playwright.sync_api import Page, sync_playwright
from systems import cpu_seconds

from raftkv.lab.cluster import LocalCluster, free_ports

SETTLE_SECONDS = 3.0
ELECTED = re.compile(r"^(\S+) info +\S+: became leader", re.M)
SHOWN = """(killed) => new Promise((done) => {
  const look = () => {
    const rows = [...document.querySelectorAll("#rows tr")].filter((row) => row.dataset.member !== killed);
    if (rows.some((row) => row.children[1].textContent === "leader")) done(Date.now() / 1000);
    else requestAnimationFrame(look);
  };
  look();
})"""


@contextmanager
def cluster_of(nodes: int) -> Iterator[LocalCluster]:
    """Run a temporary cluster for the duration of the block."""
    with tempfile.TemporaryDirectory() as directory:
        cluster = LocalCluster.open_or_create(Path(directory) / "cluster", nodes, free_ports(2 * nodes))
        cluster.up()
        try:
            yield cluster
        finally:
            cluster.down()


def shares(cluster: LocalCluster, seconds: float) -> list[float]:
    """Return each member's CPU use in percent of a core, measured over ``seconds``."""
    time.sleep(SETTLE_SECONDS)
    pids = [process.pid for process in cluster.processes() if process.pid is not None]
    begun, before = time.perf_counter(), [cpu_seconds(pid) for pid in pids]
    time.sleep(seconds)
    passed = time.perf_counter() - begun
    return [100 * (cpu_seconds(pid) - used) / passed for pid, used in zip(pids, before, strict=True)]


def print_shares(what: str, found: list[float]) -> None:
    """Print the CPU use of all members."""
    print(f"{what:32}", "  ".join(f"{share:5.2f} %" for share in found))


def after_kill(cluster: LocalCluster, page: Page) -> tuple[float, float]:
    """Kill the leader; return the seconds until the election, and from then until the page showed it."""
    leader = cluster.wait_healthy().leader
    page.wait_for_function(
        "() => / report: n\\d leads/.test(document.getElementById('opinions').textContent)"
    )
    begun = time.time()
    cluster.kill(leader)
    shown = page.evaluate(SHOWN, leader)
    others = [member for member in cluster.layout.members if member.name != leader]
    logs = "\n".join(cluster.layout.log(member).read_text() for member in others)
    elected = max(datetime.fromisoformat(at).timestamp() for at in ELECTED.findall(logs))
    cluster.restart(leader)
    return elected - begun, shown - elected


def main() -> int:
    """Measure and print."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--kills", type=int, default=5)
    arguments = parser.parse_args()
    program = shutil.which("chromium")
    if program is None:
        print("chromium is missing: install the package chromium", file=sys.stderr)
        return 2
    with cluster_of(arguments.nodes) as cluster, sync_playwright() as playwright:
        print_shares("no page", shares(cluster, arguments.seconds))
        browser = playwright.chromium.launch(executable_path=program)
        page = browser.new_page(viewport={"width": 1280, "height": 800})
        page.goto(cluster.layout.members[0].client_url)
        print_shares("an idle page", shares(cluster, arguments.seconds))
        page.get_by_role("button", name="stress").click()
        print_shares("a page that puts 10 keys/s", shares(cluster, arguments.seconds))
        page.get_by_role("button", name="stress").click()
        found = [after_kill(cluster, page) for _ in range(arguments.kills)]
        browser.close()
    for elected, shown in found:
        print(f"elected after {elected:.3f} s, on the page {shown:.3f} s later")
    if found:
        print(f"median on the page after {statistics.median(shown for _, shown in found):.3f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
