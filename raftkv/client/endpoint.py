"""Members' client addresses, and the order in which they are tried."""

from collections.abc import Callable, Sequence
from copy import copy
from typing import NamedTuple
from urllib.parse import urlsplit

from raftkv.client.arguments import url_list

USUAL_PORT = 2379


class Endpoint(NamedTuple):
    """One member's client address."""

    host: str
    port: int
    scheme: str = "http"

    @classmethod
    def parse(cls, url: str, scheme: str = "http") -> "Endpoint":
        """Parse ``http://host:port`` or ``https://host:port``; ``scheme`` is the default.

        Raises ValueError.
        """
        parts = urlsplit(url if "//" in url else f"//{url}")
        expected = f"endpoint {url!r}: expected http://HOST:PORT or https://HOST:PORT"
        if parts.scheme not in ("", "http", "https") or parts.hostname is None:
            raise ValueError(expected)
        if parts.port is None:
            usual = cls(parts.hostname, USUAL_PORT, parts.scheme or scheme)
            raise ValueError(f"{expected}; add the port, as in {usual.url}")
        return cls(parts.hostname, parts.port, parts.scheme or scheme)

    @property
    def url(self) -> str:
        """The address as a URL."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{self.scheme}://{host}:{self.port}"


class Endpoints:
    """A cluster's addresses. Calls start at ``first``, the index of the one that responded last.

    ``scheme`` is the default for URLs without one. ``suspicions`` has a callback for each ``Monitor``, which
    gets the endpoint of every transient failure. ``parse`` turns a URL and that scheme into an endpoint.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        scheme: str = "http",
        parse: Callable[[str, str], Endpoint] = Endpoint.parse,
    ) -> None:
        self.all = tuple(parse(url, scheme) for url in url_list("endpoints", urls))
        if not self.all:
            raise ValueError("endpoints is empty: give at least one URL")
        self.first = 0
        self.suspicions: set[Callable[[Endpoint], object]] = set()

    def only(self, endpoint: Endpoint) -> "Endpoints":
        """Return the addresses for a call that must not fail over."""
        alone = copy(self)
        alone.all, alone.first, alone.suspicions = (endpoint,), 0, set()
        return alone

    def skip(self, index: int) -> None:
        """Make later calls start after the failed endpoint, unless another call has already moved on."""
        if self.first == index:
            self.first = (index + 1) % len(self.all)
