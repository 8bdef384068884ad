"""Decoding and cleaning of request paths, as Go's HTTP multiplexer does it before routing."""

import posixpath
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

_SAFE = "/:@!$&'()*+,;=~-._"


class Target(NamedTuple):
    """A request target: the decoded path, and the query string with its leading "?", if any."""

    path: str
    query: str


def parse(raw: str) -> Target:
    """Split a request target into path and query, and replace the old prefix ``/v3beta/`` with ``/v3/``."""
    if not raw.startswith("/"):
        raw = _origin_form(raw)
    path, mark, query = raw.partition("?")
    return Target(unquote(path).replace("/v3beta/", "/v3/", 1), mark + query)


def _origin_form(raw: str) -> str:
    """Return the path and query of an absolute URL, and any other target unchanged."""
    try:
        url = urlsplit(raw)
    except ValueError:
        return raw
    if not url.scheme:
        return raw
    return (url.path or "/") + (f"?{url.query}" if url.query else "")


def clean(path: str) -> str:
    """Remove empty, ``.`` and ``..`` segments from ``path``, keeping a trailing slash."""
    cleaned = "/" + posixpath.normpath(f"/{path}").lstrip("/")
    return cleaned + "/" if path.endswith("/") and cleaned != "/" else cleaned


def location(target: Target) -> str:
    """Encode ``target`` for a ``Location`` header."""
    return quote(target.path, safe=_SAFE) + target.query
