"""Fuzz targets for files: the WAL, snapshots, recordings, exports and histories; and for fault specs."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from raftkv.cli.kv.export import BadLine, read_items
from raftkv.errors import (
    ConfigError,
    FormatTooNew,
    InvalidRequest,
    PeerProtocolError,
    SnapshotDamaged,
    StorageError,
)
from raftkv.lab.checkers.formats import edn, runs_jsonl
from raftkv.lab.checkers.formats.reader import parse_history
from raftkv.lab.checkers.formats.records import BANK, COUNTER, LIST_APPEND, SET, parse_records
from raftkv.lab.checkers.formats.runs_jsonl import read_watches
from raftkv.lab.checkers.history import HistoryError
from raftkv.lab.faults import spec
from raftkv.lab.replay.file import RecordFile, RecordUnreadable, read_records
from raftkv.raft.types import Configuration, Snapshot
from raftkv.schema.kv import RangeRequest
from raftkv.server.state.machine import Machine
from raftkv.server.state.sections import Block
from raftkv.server.state.snapshot import SnapshotLoader
from raftkv.server.storage import records, snapshot_format
from raftkv.server.storage.recovery import RecoveredLog, read_log, repair
from raftkv.server.storage.segments import segment_name
from raftkv.server.storage.snapshot_format import SnapshotDecoder, SnapshotEncoder, SnapshotMeta
from raftkv.text.files import LineReader
from tests.server.state.snapshots import Recorded, some_request, written
from tests.server.storage.damage import MARKED_STEPS, RELEASED_STEPS, STEPS, killed_log
from tests.server.storage.logs import DIRECTORY, SMALL_SEGMENT
from tests.tools.fuzz.target import Target, joined, pieces, split_in_two

# ---------------------------------------------------------------- the WAL


@contextmanager
def without_checksums() -> Iterator[None]:
    """Make every checksum 0, so that mutated inputs reach the code behind the checks."""
    with ExitStack() as stack:
        for module in (records, snapshot_format):
            stack.enter_context(patch.object(module, "crc32", lambda *_: 0))
        yield


def finished(work: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine that never suspends, and return its result."""
    try:
        work.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("the coroutine suspended")


class MemoryFile:
    """An in-memory file whose operations complete immediately."""

    def __init__(self, content: bytearray) -> None:
        self._content = content
        self._closed = False

    async def size(self) -> int:
        return len(self._content)

    async def read(self, offset: int, size: int) -> bytes:
        assert not self._closed
        return bytes(self._content[offset : offset + size])

    async def write(self, offset: int, data: bytes, *, sync: bool) -> None:
        assert sync, "a repair must be durable"
        assert not self._closed
        assert offset + len(data) <= len(self._content), "a repair makes a segment longer"
        self._content[offset : offset + len(data)] = data

    async def sync(self) -> None:
        assert not self._closed

    async def close(self) -> None:
        self._closed = True


class MemoryDisk:
    """The minimal disk that WAL recovery needs. ``SimDisk`` would take longer than recovery itself."""

    def __init__(self, segments: Iterable[bytes]) -> None:
        self._files = {segment_name(number): bytearray(data) for number, data in enumerate(segments, 1)}

    async def list(self, _: str) -> list[str]:
        return list(self._files)

    async def open(self, path: str) -> MemoryFile:
        return MemoryFile(self._files[path.rpartition("/")[2]])

    async def remove(self, path: str) -> None:
        del self._files[path.rpartition("/")[2]]

    async def sync_directory(self, _: str) -> None:
        """Do nothing."""


def check_log(data: bytes) -> None:
    """Recover a WAL whose segments are the pieces; check that a second recovery gives the same log."""
    disk = MemoryDisk(piece.ljust(SMALL_SEGMENT, b"\0") for piece in pieces(data))
    with suppress(StorageError):
        found = finished(opened(disk))
        again = finished(opened(disk))
        assert again.replay.entries == found.replay.entries
        assert again.replay.hard_state == found.replay.hard_state
        assert again.tear is None


async def opened(disk: Any) -> RecoveredLog:
    log = await read_log(disk, DIRECTORY)
    await repair(disk, DIRECTORY, log)
    return log


def log_examples() -> Iterator[bytes]:
    for steps in (STEPS, MARKED_STEPS, RELEASED_STEPS):
        log = asyncio.run(killed_log(steps))  # the WAL preallocates segments in background tasks
        yield joined(bytes(log.disk.content(path)).rstrip(b"\0") for path in sorted(log.ends))


# ---------------------------------------------------------------- snapshots


PARTS = ("machine", "store", "members", "sessions", "unknown", "leases", "level", "auth", "alarms")


def check_snapshot(data: bytes) -> None:
    """Decode a snapshot that arrives in two chunks."""
    decoder = SnapshotDecoder()
    with suppress(SnapshotDamaged, FormatTooNew):
        for piece in split_in_two(data):
            for block in decoder.feed(piece):
                assert len(block.data) <= len(data)
        decoder.finish()


def check_machine(data: bytes) -> None:
    """Load each piece as a snapshot block, whose first byte selects the section; then read the state."""
    loader = SnapshotLoader()
    try:
        for piece in pieces(data):
            loader.add(PARTS[(piece or b"\0")[0] % len(PARTS)], 1, piece[1:])
        while loader.finish_step():
            pass
    except PeerProtocolError, FormatTooNew:
        return
    machine = Machine()
    machine.restore(loader)
    machine.digest()
    machine.store.range(RangeRequest(b"\x00", b"\x00"))


def dumps() -> Iterator[list[Block]]:
    """Yield the snapshot blocks of some real state machines."""
    for seed in range(12):
        random, run = Random(seed), Recorded()
        for _ in range(seed * 3):
            run.apply(some_request(random, run.machine), boot=random.randrange(1, 4))
        yield written(run.machine)


def snapshot_examples() -> Iterator[bytes]:
    for blocks in dumps():
        meta = SnapshotMeta(1, Snapshot(9, 2, Configuration((1, 2), (3,), (4,))), 5, -1, 2)
        encoder = SnapshotEncoder(meta)
        parts = [encoder.begin(), *(encoder.block(snapshot_format.Block(*block)) for block in blocks)]
        yield b"\x80" + b"".join([*parts, encoder.end()])


def machine_examples() -> Iterator[bytes]:
    for blocks in dumps():
        yield joined(bytes([PARTS.index(block.part)]) + block.data for block in blocks)


# ---------------------------------------------------------------- input of tools


def check_record(data: bytes) -> None:
    with suppress(RecordUnreadable):
        for _ in read_records(BytesIO(data)):
            pass


def record_example() -> Iterator[bytes]:
    stream = BytesIO()
    file = RecordFile(stream, emit=lambda _: None)
    for call in ("start", "tick", "step"):
        file.add(7, call, arguments=b"\x91\x01", draws=(1, 0.5), effects=b"", digest=sha256(b"").digest())
    yield stream.getvalue()


def check_import(data: bytes) -> None:
    """Read the lines of an exported file."""
    with suppress(BadLine, ConfigError):
        for item in read_items(LineReader(BytesIO(data)), "file"):
            assert isinstance(item.key + item.value, bytes)


def import_examples() -> Iterator[bytes]:
    head = b'{"format": "raftkv-export/1", "revision": 9, "prefix": "a", "keys": 2}\n'
    yield head + b'{"key": "ab", "value": {"base64": "/w=="}, "lease": "00000000000000ff"}\n' * 2


def check_orders(data: bytes) -> None:
    with suppress(InvalidRequest):
        told = spec.decode(data)
        assert spec.decode(spec.encode(told)) == told


def order_examples() -> Iterator[bytes]:
    link = spec.LinkFault("n1", "n2", cut=True, delay_ms=50, jitter_ms=10, drop=0.1, seconds=10)
    disk = spec.DiskFault(slow_fsync_ms=5, fail_fsyncs=1, full=True)
    yield spec.encode(spec.FaultSpec(heal=True, disks={"log": disk}, links=(link,)))
    yield spec.encode(spec.FaultSpec(clock=spec.ClockFault(-5000, 200, 10)))


HISTORIES = Path(__file__).parents[2] / "lab" / "checkers"
Read = Callable[[str], object]
READERS: tuple[Read, ...] = (
    *(
        lambda text, model=model: parse_history(text, model)
        for model in ("cas-register", "kv-append", "mvcc-kv")
    ),
    *(lambda text, model=model: parse_records(text, model) for model in (LIST_APPEND, BANK, SET, COUNTER)),
    runs_jsonl.read_leases,
    runs_jsonl.read_locks,
    runs_jsonl.read_elections,
    read_watches,
)


def check_history(data: bytes) -> None:
    """Parse a history file; the first byte selects the model."""
    with suppress(HistoryError, UnicodeDecodeError):
        READERS[(data or b"\0")[0] % len(READERS)](data[1:].decode("utf-8-sig"))


def check_edn(data: bytes) -> None:
    with suppress(edn.EdnError, UnicodeDecodeError):
        list(edn.Reader(data.decode()).items())


def history_examples() -> Iterator[bytes]:
    """Yield the beginnings of recorded histories of several kinds."""
    kinds = (
        "histories/porcupine/jepsen/*.log",
        "histories/porcupine/kv/*.txt",
        "histories/synthetic/*.jsonl",
    )
    places = (0, 1, 2, 3, 10)
    for place, kind in zip(
        places, (*kinds, "histories/transactions/*.jsonl", "watches/*.jsonl"), strict=True
    ):
        for path in sorted(HISTORIES.glob(kind))[:2]:
            yield bytes([place]) + path.read_bytes()[:1500].rpartition(b"\n")[0]
    for place, line in enumerate(
        [
            b'{"process":0,"type":"invoke","f":"transfer","value":{"from":"a","to":"b","amount":1}}',
            b"{:process 1, :type :invoke, :f :add, :value 5}\n{:process 1, :type :ok, :f :add, :value 5}",
            b'{"process":0,"type":"invoke","f":"add","value":1}\n{"process":0,"type":"ok","f":"add","value":1}',
            b'{"format":"history/1","model":"lease","grace":1}\n{"persisted":[]}\n{"process":3,"call":1.25,'
            b'"returned":1.31,"outcome":"ok","op":["grant",7,5],"result":[12,5]}',
            b'{"format":"history/1","model":"lock","fenced":true}\n{"process":3,"call":1.25,"returned":null,'
            b'"outcome":"unknown","op":["lock","a",5],"result":null}',
            b'{"format":"history/1","model":"election"}',
        ],
        start=4,
    ):
        yield bytes([place]) + line


TARGETS = [
    Target("wal", "WAL segments", check_log, log_examples, around=without_checksums, longest=6000),
    Target("snapshot", "snapshot files", check_snapshot, snapshot_examples, around=without_checksums),
    Target("machine", "blocks of a snapshot", check_machine, machine_examples),
    Target("record", "--record-core files", check_record, record_example),
    Target("import", "lines of an export", check_import, import_examples, (b"1e999", b'{"base64": ""}')),
    Target("orders", "fault specs", check_orders, order_examples, (b"1e999", b"null")),
    Target("history", "history files", check_history, history_examples, (b":ok", b"null")),
    Target("edn", "EDN", check_edn, lambda: (b'[{:a 1.5M, "b" #{1 2} #inst "x" \\a #_ b}]',), (b"#{", b"#_")),
]
