"""Page object for the live page."""

import re

from playwright.sync_api import ConsoleMessage, Locator, Page, Request, expect

from raftkv.lab.cluster import LocalCluster

TIMEOUT_SECONDS = 60
"""Timeout for every expectation."""

UNREACHABLE = re.compile(
    r"net::ERR_(CONNECTION_(REFUSED|RESET|CLOSED)|INCOMPLETE_CHUNKED_ENCODING|EMPTY_RESPONSE)"
)
"""Errors that the browser logs when a member is killed. A page cannot suppress them."""

expect.set_options(timeout=TIMEOUT_SECONDS * 1000)


class Tab:
    """A browser tab. ``errors`` collects console errors, warnings and requests to other hosts."""

    def __init__(self, page: Page, cluster: LocalCluster) -> None:
        self.page = page
        self.cluster = cluster
        self.errors: list[str] = []
        page.set_default_timeout(TIMEOUT_SECONDS * 1000)
        page.on("console", self._on_console)
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        page.on("request", self._on_request)

    def _on_console(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning") and not UNREACHABLE.search(message.text):
            self.errors.append(f"{message.text} {message.location}")

    def _on_request(self, request: Request) -> None:
        if not request.url.startswith(("http://127.0.0.1:", "data:", "blob:", "file:")):
            self.errors.append(f"requested {request.url}")

    def open(self, fragment: str = "") -> None:
        """Load the page of n1 and wait until every member has reported its role."""
        self.page.goto(self.cluster.layout.members[0].client_url + "/" + fragment)
        for member in self.cluster.layout.members:
            expect(self.role(member.name)).to_have_text(re.compile("leader|follower"))

    def row(self, member: str) -> Locator:
        return self.page.locator(f"#rows [data-member={member}]")

    def role(self, member: str) -> Locator:
        return self.row(member).locator("td").nth(0)

    def follows(self, member: str) -> Locator:
        return self.row(member).locator("td").nth(2)

    def sees(self, member: str) -> Locator:
        return self.row(member).locator("td").nth(9)

    def leader(self) -> str:
        """Wait until all members agree on a leader, and return its name."""
        expect(self.page.locator("#opinions")).to_have_text(
            re.compile(r"^n1, n2, n3 report: n\d leads term \d+$")
        )
        return (self.page.locator("#opinions").text_content() or "").split()[4]

    def click(self, name: str) -> None:
        self.page.get_by_role("button", name=name, exact=True).click()
