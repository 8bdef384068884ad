"""``/``: the live page. It shows the whole cluster, and asks each member itself."""

import re
from collections.abc import Iterable

from aiohttp import web

from raftkv.server.api.http import replies
from raftkv.server.api.ops.health import Query
from raftkv.server.node.node import Node
from raftkv.viewer import LivePageText, live_page

_ORIGIN = re.compile(r"(https?)://(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]+)?")


_EMPTY = b'<!DOCTYPE html>\n<html lang="en"><title>raftkv</title></html>\n'


class HomePage:
    """The page of one member, and the frames from which it asks the others.

    A page's policy stays as it was when the page was opened, and members come. So that of the page names
    nobody else. That of ``window``, an empty page, names the members there are now: the page opens one in a
    frame whenever it hears of a new member, and what is asked from there goes by the frame's policy.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._text: LivePageText | None = None

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Show it."""
        if self._text is None:
            self._text = live_page()
        return replies.page(self._text.html, f"{self._text.policy}; connect-src 'self'; frame-src 'self'")

    async def window(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Return an empty page that may ask all members."""
        members = self._node.machine.membership.members()
        sources = " ".join(sources_of(url for member in members for url in member.client_urls))
        reply = replies.page(_EMPTY, f"default-src 'none'; connect-src {sources}; frame-ancestors 'self'")
        reply.headers["X-Frame-Options"] = "SAMEORIGIN"
        return reply


def sources_of(urls: Iterable[str]) -> list[str]:
    """Return what a content security policy has to name so that a page may ask ``urls``.

    A policy can't name an IPv6 address: there the scheme stands for it.
    """
    found = ["'self'"]
    for url in urls:
        if (origin := _ORIGIN.match(url)) is None:
            continue
        source = f"{origin[1]}:" if "[" in origin[0] else origin[0]
        if source not in found:
            found.append(source)
    return found
