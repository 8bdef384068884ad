"""What answers of gRPC begin and end with: made once, and the same on all connections."""

import re
from typing import Final

from raftkv.server.api.grpc.frames import STATUS_OK, header
from raftkv.server.api.status import Status

HEAD: Final = STATUS_OK + header("content-type", "application/grpc")
OK: Final = header("grpc-status", "0") + header("grpc-message", "")

LONGEST_TEXT: Final = 1000
"""Characters of a message that are sent: the client may have said them, and they have to fit into a frame."""

_RESERVED: Final = re.compile(rb"[^ -$&-~]")


def trailers(status: Status) -> bytes:
    """Return the last headers of a call that failed after its first response."""
    return header("grpc-status", str(status.code)) + header("grpc-message", quote(status.text[:LONGEST_TEXT]))


def refusal(status: Status) -> bytes:
    """Return the only headers of a call that failed before its first response."""
    return HEAD + trailers(status)


def quote(text: str) -> str:
    """Return a message as a header can hold it: gRPC's percent encoding."""
    data = text.encode("utf-8", "replace")
    return _RESERVED.sub(lambda match: b"%%%02X" % match[0][0], data).decode("ascii")
