"""CORS and ``Host`` checks, which protect a member from web pages open in a user's browser.

Any page can make the browser send requests to a member. ``--cors`` lists the origins whose pages may send
requests and read the responses. ``--host-whitelist`` prevents DNS rebinding, in which an attacker points a
domain name of their own at the member (CVE-2018-5702). As in etcd, it does not apply over TLS, where the
browser checks the name against the certificate. Both default to this cluster's own URLs, whereas etcd allows
everything.
"""

from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from ipaddress import ip_address
from urllib.parse import urlsplit

from aiohttp import web

from raftkv.server.api.http import replies
from raftkv.server.api.http.connection import RequestHead
from raftkv.server.config import OWN

WILDCARD = "*"
LOCALHOST = "localhost"
DEFAULT_PORTS = {"http": 80, "https": 443}

still_authorized: ContextVar[Callable[[], bool]] = ContextVar("may_look", default=lambda: True)
"""Rechecks the current request's credentials. Streaming endpoints call it because permissions can change."""

_UNKNOWN_HOST = """
raftkv received your request, but the Host header was unrecognized.

To fix this, choose one of the following options:
- Use one of the names that the member was started with.
- Add the hostname you want to use to the whitelist in settings.
  - e.g. raftkv serve --host-whitelist "{host}"

This requirement has been added to help prevent "DNS Rebinding" attacks (CVE-2018-5702).
"""

_FORBIDDEN_ORIGIN = "origin {origin} is not allowed to call this member; add it to the member's --cors flag"


class OriginPolicy:
    """A member's allowed hosts and origins. ``client_urls`` returns the current URLs of all members."""

    def __init__(
        self, hosts: Sequence[str], origins: Sequence[str], client_urls: Callable[[], Iterable[str]] = tuple
    ) -> None:
        self._hosts = frozenset(hosts)
        self._origins = frozenset([*origins, *map(_as_browsers_send, origins)])
        self._client_urls = client_urls
        self._any_host = WILDCARD in hosts or not hosts
        self._any_origin = WILDCARD in origins

    def rejection(self, request: RequestHead) -> web.StreamResponse | None:
        """Return the error response for a forbidden host or origin, or None if the request is allowed."""
        origin = request.headers.get("Origin", "")
        if (OWN not in self._hosts or origin) and (rejection := self.host_rejection(request)) is not None:
            return rejection
        if not origin or self._any_origin or origin in self._origins or self._is_own(origin, request):
            return None
        return replies.without_origin(replies.text_error(403, _FORBIDDEN_ORIGIN.format(origin=ascii(origin))))

    def host_rejection(self, request: RequestHead) -> web.StreamResponse | None:
        """Return the error response for a request with an unknown ``Host``, or None if it is allowed.

        Programs may address a member by any name, so this check is needed only where a browser may be the
        client. A browser sends no ``Origin`` when a page reads from what it considers the same origin.
        """
        if self._any_host or (host := host_of(request)) in self._hosts or _came_over_tls(request):
            return None
        if OWN in self._hosts and (_is_address(host) or host in self._own_names()):
            return None
        return replies.without_origin(replies.text_error(421, _UNKNOWN_HOST.format(host=host)))

    def allowed_origin(self, request: RequestHead) -> str | None:
        """Return the value of ``Access-Control-Allow-Origin`` for ``request``, or None to omit the header."""
        origin: str = request.headers.get("Origin", "")
        if self._any_origin or (not origin and OWN in self._origins):
            return replies.ALL_ORIGINS  # as in etcd; cross-origin requests have an Origin
        return origin or None

    def _own_names(self) -> set[str]:
        return {LOCALHOST} | {urlsplit(url).hostname or "" for url in self._client_urls()}

    def _is_own(self, origin: str, request: RequestHead) -> bool:
        """Return whether ``origin`` is this member or another member of the cluster."""
        if origin.partition("://")[2] == request.headers.get("Host", ""):
            return True
        return OWN in self._origins and _site(origin) in map(_site, self._client_urls())


def _as_browsers_send(origin: str) -> str:
    """Return an origin in lower case, and without its scheme's default port."""
    origin = origin.lower()
    port = DEFAULT_PORTS.get(origin.partition(":")[0])
    return origin.removesuffix(f":{port}") if port else origin


def _came_over_tls(request: RequestHead) -> bool:
    """Return whether a request is known to use TLS. The heads of the fast path belong to no connection."""
    # Not ``request.secure``, which takes the scheme of an absolute URL at its word.
    transport = request.transport if isinstance(request, web.BaseRequest) else None
    return transport is not None and transport.get_extra_info("sslcontext") is not None


def _site(url: str) -> tuple[str, int] | None:
    """Return a URL's host and port, with every loopback address mapped to ``localhost``."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port or DEFAULT_PORTS[parts.scheme]
    except ValueError, KeyError:
        return None
    return LOCALHOST if _is_address(host) and ip_address(host).is_loopback else host, port


def _is_address(host: str) -> bool:
    """Return whether ``host`` is an IP address, which DNS rebinding cannot redirect."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def host_of(request: RequestHead) -> str:
    """Return a request's host without the port. An absolute URL takes precedence over the ``Host`` header.

    A malformed URL gives the empty string, which matches no allowed host.
    """
    raw = request.raw_path
    try:
        named = "" if raw.startswith("/") else urlsplit(raw).netloc
    except ValueError:
        return ""
    host: str = named or request.headers.get("Host", "")
    name, colon, port = host.rpartition(":")
    if not colon or not port.isascii() or not (port.isdigit() or not port):
        return host
    return name[1:-1] if name.startswith("[") and name.endswith("]") else name
