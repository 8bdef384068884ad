"""One value for the whole content, to compare members with."""

from collections.abc import Iterable
from hashlib import sha256

import msgpack

from raftkv.server.state.parts import Section


def digest_of(sections: Iterable[Section]) -> bytes:
    """Return a SHA-256 over the content of all sections, for comparing members."""
    hashed = sha256()
    for section in sections:
        hashed.update(msgpack.packb((section.name, section.version)))
        for value in section.content():
            hashed.update(msgpack.packb(value))
    return hashed.digest()
