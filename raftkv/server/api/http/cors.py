"""Who may ask: the names under which a member is called, and the sites whose pages may call it.

A browser sends requests for every page that it shows. ``--cors`` names the sites (origins) whose pages may
ask, and read the answers; ``--host-whitelist`` keeps others from calling a member through a name of their own
that they let point to it (CVE-2018-5702). By default both are this cluster's own, where etcd lets all ask.
"""

from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from ipaddress import ip_address
from urllib.parse import urlsplit

from aiohttp import web

from raftkv.server.api.http import replies
from raftkv.server.api.http.fast_path import RequestHead
from raftkv.server.config import OWN

EVERYTHING = "*"
LOCALHOST = "localhost"
PORTS = {"http": 80, "https": 443}

may_look: ContextVar[Callable[[], bool]] = ContextVar("may_look", default=lambda: True)
"""Whether who looks at a page still may, for pages that go on: users change meanwhile."""

_REFUSAL = """
raftkv received your request, but the Host header was unrecognized.

To fix this, choose one of the following options:
- Use one of the names that the member was started with.
- Add the hostname you want to use to the whitelist in settings.
  - e.g. raftkv serve --host-whitelist "{host}"

This requirement has been added to help prevent "DNS Rebinding" attacks (CVE-2018-5702).
"""

_FOREIGN = "pages of {origin} may not ask this member; its flag --cors names the sites that may"


class Access:
    """The two lists of one member. ``client_urls`` returns those of all members, as they are now."""

    def __init__(
        self, hosts: Sequence[str], origins: Sequence[str], client_urls: Callable[[], Iterable[str]] = tuple
    ) -> None:
        self._hosts = frozenset(hosts)
        self._origins = frozenset(origins)
        self._client_urls = client_urls
        self._any_host = EVERYTHING in hosts or not hosts
        self._any_origin = EVERYTHING in origins

    def refusal(self, request: RequestHead) -> web.StreamResponse | None:
        """Return the answer to a request that may not be made, None for a good one."""
        origin = request.headers.get("Origin", "")
        if (OWN not in self._hosts or origin) and (refusal := self.name_refusal(request)) is not None:
            return refusal
        if not origin or self._any_origin or origin in self._origins or self._is_own(origin, request):
            return None
        return replies.without_origin(replies.text_error(403, _FOREIGN.format(origin=ascii(origin))))

    def name_refusal(self, request: RequestHead) -> web.StreamResponse | None:
        """Return the answer to a request under a name that is not known, None for a good one.

        Programs call members by any name. It matters only where a browser might ask; that sends no ``Origin``
        with what a page reads from the site that it believes to be its own.
        """
        if self._any_host or (host := host_of(request)) in self._hosts:
            return None
        if OWN in self._hosts and (_is_address(host) or host in self._own_names()):
            return None
        return replies.without_origin(replies.text_error(421, _REFUSAL.format(host=host)))

    def origin_of(self, request: RequestHead) -> str | None:
        """Return the origin that every answer to ``request`` is to name, None for none."""
        origin: str = request.headers.get("Origin", "")
        if self._any_origin or (not origin and OWN in self._origins):
            return replies.ALL_ORIGINS  # as etcd; without an origin no page of another site asks
        return origin or None

    def _own_names(self) -> set[str]:
        return {LOCALHOST} | {urlsplit(url).hostname or "" for url in self._client_urls()}

    def _is_own(self, origin: str, request: RequestHead) -> bool:
        """Whether this is a page of this member, or of another one."""
        if origin.partition("://")[2] == request.headers.get("Host", ""):
            return True
        return OWN in self._origins and _site(origin) in map(_site, self._client_urls())


def _site(url: str) -> tuple[str, int] | None:
    """Return host and port; all names of this machine for itself are one."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port or PORTS[parts.scheme]
    except (ValueError, KeyError):
        return None
    return LOCALHOST if _is_address(host) and ip_address(host).is_loopback else host, port


def _is_address(host: str) -> bool:
    """Whether this is no name, so that nobody can let it point to somewhere else."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def host_of(request: RequestHead) -> str:
    """Return the name that a request was sent to, without a port: that of an absolute URL comes first.

    Nothing, which is nobody's name, for a URL that is none.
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
