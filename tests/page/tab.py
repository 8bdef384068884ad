"""A tab with the live page of a cluster, and what its users see."""

import re

from playwright.sync_api import ConsoleMessage, Locator, Page, Request, expect

from raftkv.lab.cluster import LocalCluster

SECONDS = 60
"""Longest wait for what has to come."""

UNREACHABLE = re.compile(
    r"net::ERR_(CONNECTION_(REFUSED|RESET|CLOSED)|INCOMPLETE_CHUNKED_ENCODING|EMPTY_RESPONSE)"
)
"""What the browser itself says of a member that was killed; a page can't keep it from that."""

expect.set_options(timeout=SECONDS * 1000)


class Tab:
    """``complaints`` has errors and warnings of the page, and requests that leave this machine."""

    def __init__(self, page: Page, cluster: LocalCluster) -> None:
        self.page = page
        self.cluster = cluster
        self.complaints: list[str] = []
        page.set_default_timeout(SECONDS * 1000)
        page.on("console", self._hear)
        page.on("pageerror", lambda error: self.complaints.append(str(error)))
        page.on("request", self._look_at)

    def _hear(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning") and not UNREACHABLE.search(message.text):
            self.complaints.append(f"{message.text} {message.location}")

    def _look_at(self, request: Request) -> None:
        if not request.url.startswith(("http://127.0.0.1:", "data:", "blob:", "file:")):
            self.complaints.append(f"asks for {request.url}")

    def open(self, fragment: str = "") -> None:
        """Load the page of n1 and wait until every member has told of itself."""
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
        """Return who leads, once all agree on it."""
        expect(self.page.locator("#opinions")).to_have_text(
            re.compile(r"^n1, n2, n3 say: n\d leads term \d+$")
        )
        return (self.page.locator("#opinions").text_content() or "").split()[4]

    def click(self, name: str) -> None:
        self.page.get_by_role("button", name=name, exact=True).click()
