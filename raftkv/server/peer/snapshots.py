"""Snapshot transfer: the member that needs a file fetches it with one request per chunk.

The request is ``GET /raftkv/peer/snapshot/v1/INDEX-TERM?offset=N`` with a hello. Index and term are
hexadecimal, as in the file names, and the offset is in bytes. The response body is the chunk; its headers
give the size and SHA-256 of the whole file and the CRC-32 of the chunk. A broken connection costs only one
chunk, and the sender never reads faster than the receiver writes.

The sender keeps no state for a transfer, as it would have to if it pushed the file like etcd. Chunks in Raft
messages (thesis §5.1) would make the file offset part of the core's state.

Each chunk must arrive within a minute by default, so a link must carry at least 35 kbit/s. A follower that
restarts begins the transfer again.
"""

import re
import zlib
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import parse_qsl

from aiohttp import web

from raftkv.errors import PeerUnavailable, SnapshotGone
from raftkv.raft.types import PeerEvent
from raftkv.server.node.transport import PeerAccess, Receiver, SnapshotChunk
from raftkv.server.peer.context import NOT_A_MEMBER, RefusalLog, TransportContext
from raftkv.server.peer.handshake import Refused, check_hello, printable, read_hello
from raftkv.server.peer.rpc import PeerClient
from raftkv.trace import SnapshotSent

SNAPSHOT_PATH: Final = "/raftkv/peer/snapshot/v1/"
SIZE_HEADER: Final = "Raftkv-Snapshot-Size"
CHECKSUM_HEADER: Final = "Raftkv-Snapshot-Sha256"
CRC_HEADER: Final = "Raftkv-Chunk-Crc32"

MAX_CHUNK_BYTES: Final = 1024 * 1024
"""Largest chunk in bytes; a longer response is rejected."""

CHUNK_TIMEOUT_FACTOR: Final = 12
"""A chunk that keeps making progress may take this many times the idle timeout, as on a slow link."""

MAX_FETCHES: Final = 16
"""Concurrent chunk reads that a member serves; further requests get status 503."""

MAX_NUMBER: Final = 2**63 - 1
_NAME: Final = re.compile(r"([0-9a-f]{1,16})-([0-9a-f]{1,16})", re.ASCII)
_OFFSET: Final = re.compile(r"[0-9]{1,18}", re.ASCII)
_SHA256: Final = re.compile(r"[0-9a-f]{64}", re.ASCII)
_CRC: Final = re.compile(r"[0-9a-f]{8}", re.ASCII)


class ChunkRequest(NamedTuple):
    """The snapshot and the byte offset of a requested chunk."""

    index: int  # type: ignore[assignment]  # the paper's name wins over tuple.index
    term: int
    offset: int

    def path(self) -> str:
        """Return the path and query of the request."""
        return f"{SNAPSHOT_PATH}{self.index:x}-{self.term:x}?offset={self.offset}"


def parse_chunk_request(name: str, query: str) -> ChunkRequest:
    """Parse a chunk request. Raises Refused (400) if the snapshot name or the offset is invalid."""
    found = _NAME.fullmatch(name)
    values = parse_qsl(query, keep_blank_values=True)
    if found is None or len(values) != 1 or values[0][0] != "offset":
        raise Refused(400, "a snapshot request must have the form INDEX-TERM?offset=N")
    offset = values[0][1]
    index, term = int(found[1], 16), int(found[2], 16)
    if not _OFFSET.fullmatch(offset) or max(index, term) > MAX_NUMBER:
        raise Refused(400, f"invalid snapshot position: {printable(name)} at {printable(offset)}")
    return ChunkRequest(index, term, int(offset))


class SnapshotServer:
    """Serves snapshot chunks, up to ``MAX_FETCHES`` at a time."""

    def __init__(self, context: TransportContext, refusals: RefusalLog) -> None:
        self._context = context
        self._refusals = refusals
        self._in_flight = 0

    async def serve(self, request: web.BaseRequest, receiver: Receiver | None) -> web.Response:
        """Return a chunk, or a refusal. ``receiver`` is None while the node is not running."""
        try:
            hello = read_hello(request.headers)
            check_hello(hello, self._context.cluster_id, self._context.member_id)
            wanted = parse_chunk_request(request.path.removeprefix(SNAPSHOT_PATH), request.query_string)
            receiver = self._context.admit(hello.source, receiver, PeerAccess.MEMBER)
            if self._in_flight >= MAX_FETCHES:
                raise Refused(503, f"{MAX_FETCHES} chunks are already in flight", hello.source)
        except Refused as refused:
            if refused.status == NOT_A_MEMBER:
                self._refusals.log(refused.peer, refused.reason)
            return web.Response(status=refused.status, text=refused.reason)
        self._in_flight += 1
        try:
            chunk = await receiver.serve_snapshot(*wanted)
        finally:
            self._in_flight -= 1
        if chunk is None:
            receiver.peer_event(hello.source, PeerEvent.SNAPSHOT_FAILED)
            return web.Response(status=404, text="there is no such snapshot here\n")
        if chunk.offset + len(chunk.data) == chunk.size:
            self._context.emit(SnapshotSent(hello.source, wanted.index, chunk.size))
        headers = self._context.hello(hello.source).headers() | {
            SIZE_HEADER: str(chunk.size),
            CHECKSUM_HEADER: chunk.checksum.hex(),
            CRC_HEADER: f"{zlib.crc32(chunk.data):08x}",
        }
        return web.Response(body=chunk.data, headers=headers, content_type="application/octet-stream")


async def fetch(
    client: PeerClient, peer: int, urls: Sequence[str], wanted: ChunkRequest, seconds: float
) -> SnapshotChunk:
    """Fetch a chunk, with an idle timeout of ``seconds``. Raises PeerUnavailable, SnapshotGone."""
    async with client.request(
        peer, urls, wanted.path(), CHUNK_TIMEOUT_FACTOR * seconds, idle_seconds=seconds
    ) as response:
        source = f"member {peer:x}"
        if response.status == 404:
            raise SnapshotGone(f"{source} has no snapshot {wanted.index:x}-{wanted.term:x}")
        length = response.content_length
        if length is None or not 0 < length <= MAX_CHUNK_BYTES:
            raise PeerUnavailable(f"{source}: a chunk of {length} bytes")
        return _chunk(source, wanted, response.headers, await response.content.readexactly(length))


def _chunk(source: str, wanted: ChunkRequest, headers: Mapping[str, str], data: bytes) -> SnapshotChunk:
    """Return the chunk in a response. Raises PeerUnavailable if headers and body do not match."""
    size, checksum, crc = (headers.get(name, "") for name in (SIZE_HEADER, CHECKSUM_HEADER, CRC_HEADER))
    if not (_OFFSET.fullmatch(size) and _SHA256.fullmatch(checksum) and _CRC.fullmatch(crc)):
        raise PeerUnavailable(f"{source}: the response does not identify its snapshot file")
    if zlib.crc32(data) != int(crc, 16):
        raise PeerUnavailable(f"{source}: the chunk at offset {wanted.offset} arrived corrupted")
    if wanted.offset + len(data) > int(size):
        raise PeerUnavailable(f"{source}: a chunk beyond the end of a file of {size} bytes")
    return SnapshotChunk(int(size), bytes.fromhex(checksum), wanted.offset, data)
