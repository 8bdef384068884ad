"""One cluster of real processes and one browser for all tests of the live page."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, sync_playwright

from raftkv.lab.cluster import LocalCluster, free_ports
from tests.page.tab import Tab
from tests.programs import require

CORE = "raftkv.raft.core:Raft"


@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    """The browser of this machine: Playwright brings none here.

    It ends with this folder's tests, for no other event loop can run in this process while it is open.
    """
    program = require("chromium")
    with sync_playwright() as playwright:
        found = playwright.chromium.launch(executable_path=program)
        yield found
        found.close()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Three members that take orders to have faults, with the default time-outs; n2 names its core."""
    folder = tmp_path_factory.mktemp("page") / "cluster"
    found = LocalCluster.open_or_create(folder, 3, free_ports(6), chaos=True, core=CORE, core_on=["n2"])
    found.up()
    yield found
    found.down()


@pytest.fixture
def tab(browser: Browser, cluster: LocalCluster, tmp_path: Path) -> Iterator[Tab]:
    """The page of n1, with all members there. At the end nothing may have gone wrong in the browser."""
    context = browser.new_context(viewport={"width": 1024, "height": 768}, accept_downloads=True)
    found = Tab(context.new_page(), cluster)
    found.open(f"#token={cluster.layout.token_file.read_text().strip()}")
    yield found
    context.close()
    assert found.complaints == []
