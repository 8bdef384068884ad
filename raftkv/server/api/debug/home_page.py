"""``/``: the live page, which shows the whole cluster by connecting to every member from the browser."""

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
    """Serves the live page, and the iframe through which it reaches the other members.

    A page's content security policy is fixed when it loads, but members can be added later. The page's own
    policy therefore names no other member. Instead, ``window`` serves an empty page whose policy names the
    current members. The live page opens it in an iframe whenever it learns of a new member, and requests made
    from there follow the iframe's policy.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._text: LivePageText | None = None

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Serve the live page."""
        if self._text is None:
            self._text = live_page()
        return replies.page(self._text.html, f"{self._text.policy}; connect-src 'self'; frame-src 'self'")

    async def window(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Serve an empty page whose policy allows connections to all current members."""
        members = self._node.machine.membership.members()
        sources = " ".join(sources_of(url for member in members for url in member.client_urls))
        reply = replies.page(_EMPTY, f"default-src 'none'; connect-src {sources}; frame-ancestors 'self'")
        reply.headers["X-Frame-Options"] = "SAMEORIGIN"
        return reply


def sources_of(urls: Iterable[str]) -> list[str]:
    """Return the content security policy sources that allow connections to ``urls``.

    A policy cannot name an IPv6 address, so the whole scheme is allowed in that case.
    """
    found = ["'self'"]
    for url in urls:
        if (origin := _ORIGIN.match(url)) is None:
            continue
        source = f"{origin[1]}:" if "[" in origin[0] else origin[0]
        if source not in found:
            found.append(source)
    return found
