"""Identifies the sender of a peer connection from its first HTTP request.

All peers reach a member at the same advertised URL, so its proxy has to find out which peer opened each
connection. raftkv sends the member id in hexadecimal in a handshake header, and etcd in ``X-Server-From``.
"""

import re

from raftkv.server.peer.handshake import SOURCE_HEADER

MAX_HEADER_BYTES = 16 * 1024
"""Bytes of request headers to wait for. Beyond it, the proxy uses what it has."""

TLS_HANDSHAKE = b"\x16"
"""The first byte of a TLS connection (RFC 8446 §5.1)."""

ETCD_HEADER = "X-Server-From"
_HEADER = re.compile(
    rb"\r\n(?:%s|%s):[ \t]*([0-9a-f]{1,16})[ \t]*\r\n" % (SOURCE_HEADER.encode(), ETCD_HEADER.encode()), re.I
)
_END = b"\r\n\r\n"


def is_complete(data: bytes) -> bool:
    """Return whether ``data`` holds the first request's headers, or there is no point in waiting for them.

    The proxy cannot read the headers of a TLS connection.
    """
    return data[:1] == TLS_HANDSHAKE or _END in data or len(data) >= MAX_HEADER_BYTES


def source_of(data: bytes) -> int:
    """Return the sender's member id from the first bytes of a connection, or 0 if it is absent."""
    head = data.partition(_END)[0] + b"\r\n"
    found = _HEADER.search(head)
    return int(found[1], 16) if found else 0
