"""Reading the WAL that ``etcdutl snapshot restore`` writes beside the database.

It has the member's id, and one entry of term 1 for each member. Once etcd has run, the WAL has later terms,
and may hold writes that the database lacks.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from raftkv.errors import RequestError
from raftkv.schema import protobuf
from raftkv.schema.base import bytes_, uint64
from raftkv.server.state.membership import MemberInfo

FIRST_SEGMENT: Final = "0000000000000000-0000000000000000.wal"

_HEAD_BYTES: Final = 1 << 20
_METADATA, _ENTRY, _STATE = 1, 2, 3


@dataclass(slots=True)
class _Record:
    type: int = uint64(1)
    data: bytes = bytes_(3)


@dataclass(slots=True)
class _Numbered:
    """The start of a metadata record (the member's id) and of a hard state (its term)."""

    number: int = uint64(1)


@dataclass(slots=True)
class _Wrapped:
    """An entry, whose field 4 is a configuration change, whose field 4 is a member in JSON."""

    data: bytes = bytes_(4)


class RestoredCluster(NamedTuple):
    """The id of the member in a restored directory, and all members of its cluster."""

    member_id: int
    members: list[MemberInfo]


def read_restored(segments: Sequence[str]) -> RestoredCluster | None:
    """Describe etcd's WAL, given the paths of its segments; None unless etcd never ran after the restore."""
    if [Path(segment).name for segment in segments] != [FIRST_SEGMENT]:
        return None
    with Path(segments[0]).open("rb") as file:
        head = file.read(_HEAD_BYTES)
    own = 0
    terms = []
    members = []
    try:
        for record in _records(head):
            if record.type == _METADATA:
                own = protobuf.decode(_Numbered, record.data).number
            elif record.type == _STATE:
                terms.append(protobuf.decode(_Numbered, record.data).number)
            elif record.type == _ENTRY:
                change = protobuf.decode(_Wrapped, record.data).data
                member = json.loads(protobuf.decode(_Wrapped, change).data)
                urls = tuple(sorted(map(str, member["peerURLs"])))
                members.append(MemberInfo(int(member["id"]), str(member["name"]), urls, (), is_learner=False))
    except RequestError, ValueError, LookupError, TypeError:
        return None
    if terms != [1] or own not in [one.id for one in members]:
        return None
    return RestoredCluster(own, members)


def _records(data: bytes) -> Iterator[_Record]:
    """Yield the records of a segment. Each follows a 64-bit word with its size and that of its padding."""
    offset = 0
    while word := int.from_bytes(data[offset : offset + 8], "little"):
        size = word & (2**56 - 1)  # the lower seven bytes
        padding = (word >> 56) & 0b111  # three bits of the top byte
        yield protobuf.decode(_Record, data[offset + 8 : offset + 8 + size])
        offset += 8 + size + padding
