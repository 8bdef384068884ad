"""What a client may say about a call in headers: a deadline, that a leader has to be known, who it is."""

import asyncio
import re
from collections.abc import Mapping
from ipaddress import IPv4Address, ip_address, ip_network
from typing import NamedTuple

from raftkv.errors import InvalidRequest

SHORTEST_SECONDS = 1e-5
"""A deadline shorter than this is over already."""

PREFIX_BITS = 64

_SECONDS = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}
_TIMEOUT = re.compile(r"([+-]?[0-9]{1,18})([HMSmun])")


class CallOptions(NamedTuple):
    """What the headers of a call say. ``headers`` are those themselves, or what of them is still of use.

    ``address`` is that of the client, for a login only.
    ``name``: whose certificate the client has shown, None where that says nothing of who asks.
    """

    seconds: float | None
    needs_leader: bool
    token: str
    headers: Mapping[str, str]
    address: str = ""
    name: str | None = None


def options_of(headers: Mapping[str, str]) -> CallOptions:
    """Return what headers say. Raises InvalidRequest with etcd's text."""
    return CallOptions(timeout_of(headers), requires_leader(headers), token_of(headers), headers)


def address_of(transport: asyncio.BaseTransport | None) -> str:
    """Return the address that a client has to itself: of IPv6, where one has 2^64 of them, their prefix."""
    peer = None if transport is None else transport.get_extra_info("peername")
    if not isinstance(peer, tuple):
        return ""
    found = ip_address(peer[0].partition("%")[0])
    if isinstance(found, IPv4Address):
        return str(found)
    if found.ipv4_mapped is not None:
        return str(found.ipv4_mapped)
    return str(ip_network((found, PREFIX_BITS), strict=False))


def token_of(headers: Mapping[str, str]) -> str:
    """Return the token that a client shows, "" without one; ``Bearer`` may stand before it."""
    token = headers.get("Grpc-Metadata-token") or headers.get("Authorization", "")
    return token.removeprefix("Bearer ")


def timeout_of(headers: Mapping[str, str]) -> float | None:
    """Return the seconds of the ``Grpc-Timeout`` header, None without one or for zero.

    Raises InvalidRequest with etcd's text.
    """
    text = headers.get("Grpc-Timeout")
    if not text:
        return None
    match = _TIMEOUT.fullmatch(text)
    if match is None:
        raise InvalidRequest(f"invalid grpc-timeout: {text}")
    return int(match[1]) * _SECONDS[match[2]] or None


def check_begins(seconds: float | None) -> None:
    """Raise TimeoutError for a deadline that is over before the call could begin: then it must not."""
    if seconds is not None and seconds < SHORTEST_SECONDS:
        raise TimeoutError


def requires_leader(headers: Mapping[str, str]) -> bool:
    """Whether the call is to be refused if this member knows no leader."""
    return headers.get("Grpc-Metadata-hasleader") == "true"
