"""How large a request may be, measured as etcd does: by its size in protobuf."""

from typing import Any

from raftkv.errors import MessageTooLarge, RequestTooLarge
from raftkv.schema.size import encoded_size, varint_size

MESSAGE_OVERHEAD_BYTES = 512 * 1024
"""Allowance on top of ``--max-request-bytes``; a larger message raises MessageTooLarge."""

PROPOSAL_HEADER_BYTES = 13
"""Size of the header that etcd adds when it wraps a request in a proposal.

It has a 2-byte tag, a 1-byte length and a 10-byte id (11 on some etcd members). The request follows with a
1-byte tag and its length.
"""


def check_message(request: Any, max_request_bytes: int) -> int:
    """Return the protobuf size of ``request``, which is how etcd measures it. Raises MessageTooLarge."""
    size = encoded_size(request)
    limit = max_request_bytes + MESSAGE_OVERHEAD_BYTES
    if size > limit:
        raise MessageTooLarge(size, limit)
    return size


def check_proposal(size: int, max_request_bytes: int) -> None:
    """Raise RequestTooLarge if a request of ``size`` bytes would make an oversized proposal in etcd."""
    if PROPOSAL_HEADER_BYTES + 1 + varint_size(size) + size > max_request_bytes:
        raise RequestTooLarge
