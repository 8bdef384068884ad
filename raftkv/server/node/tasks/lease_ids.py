from hashlib import blake2b

import msgpack

from raftkv.server.state.commands import RequestId


def lease_id_of(request_id: RequestId) -> int:
    """Derive a random-looking lease id between 1 and 2**63 - 1 from a request id.

    Collisions between members or restarts are very unlikely, and a simulated run is repeatable.
    """
    digest = blake2b(msgpack.packb(request_id), digest_size=8).digest()
    return (int.from_bytes(digest, "big") >> 1) or 1
