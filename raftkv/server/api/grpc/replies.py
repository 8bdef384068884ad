"""Headers and trailers of gRPC responses. The constant ones are encoded once for all connections."""

import re
from typing import Final

from raftkv.server.api.grpc.frames import STATUS_OK, header
from raftkv.server.api.status import Status

HEADERS: Final = STATUS_OK + header("content-type", "application/grpc")
OK: Final = header("grpc-status", "0") + header("grpc-message", "")

MAX_ERROR_CHARS: Final = 1000
"""A longer error text is truncated: it may quote the client's input, and it must fit into one frame."""

_RESERVED: Final = re.compile(rb"[^ -$&-~]")


def trailers(status: Status) -> bytes:
    """Return the trailers of a call that failed after its first response."""
    return header("grpc-status", str(status.code)) + header(
        "grpc-message", quote(status.text[:MAX_ERROR_CHARS])
    )


def trailers_only(status: Status) -> bytes:
    """Return the Trailers-Only response of a call that failed before its first response."""
    return HEADERS + trailers(status)


def quote(text: str) -> str:
    """Percent-encode an error text for the ``grpc-message`` header."""
    data = text.encode("utf-8", "replace")
    return _RESERVED.sub(lambda match: b"%%%02X" % match[0][0], data).decode("ascii")
