"""Recovery truncates an injected torn tail and loses no entry."""

from pathlib import Path
from random import Random

import pytest

from raftkv.errors import StorageError
from raftkv.lab.chaos.nemesis.torn import tear
from raftkv.server.storage.disk import FileDisk
from raftkv.server.storage.inspection import inspect
from raftkv.server.storage.records import BATCH_HEADER_BYTES, BatchHeader, encode_batch, encode_entries
from raftkv.server.storage.wal import Wal
from tests.server.storage.logs import FIRST_ENTRIES, FIRST_STATE, METADATA, append, entry

SEGMENT_BYTES = 64 * 1024


async def write_log(data: Path) -> None:
    (data / "member" / "snap").mkdir(parents=True)
    disk = FileDisk()
    wal, _ = await Wal.create(
        disk, str(data / "member" / "wal"), METADATA, FIRST_STATE, FIRST_ENTRIES, segment_bytes=SEGMENT_BYTES
    )
    for index in range(2, 12):
        await wal.save([append(index)])
    await wal.close()
    await disk.close()


@pytest.mark.parametrize("seed", range(12))
async def test_torn_tail_is_truncated_and_all_entries_survive(seed: int, tmp_path: Path) -> None:
    await write_log(tmp_path)
    written = await tear(tmp_path, Random(seed))
    assert written > 0
    disk = FileDisk()
    wal, found = await Wal.open(disk, str(tmp_path / "member" / "wal"), segment_bytes=SEGMENT_BYTES)
    await wal.close()
    await disk.close()
    assert found.torn is not None
    assert 0 < found.torn.length <= written
    assert [entry.index for entry in found.entries] == list(range(1, 12))


def entry_of(size: int) -> bytes:
    records: list[bytes] = []
    encode_entries([entry(12, 1, size)], records)
    return b"".join(records)


async def fill_segment(data: Path, left: int) -> None:
    """Append entry 12, sized to leave ``left`` bytes of the segment free."""
    disk, member = FileDisk(), data / "member"
    log = (await inspect(disk, str(member / "wal"), str(member / "snap"), records=False, written=False)).log
    segment = log.segments[-1]
    size = segment.size - segment.offset - left - BATCH_HEADER_BYTES - len(entry_of(0))
    header = BatchHeader(log.number, log.chain, log.position, log.replay.hard_state)
    file = await disk.open(segment.path)
    await file.write(segment.offset, encode_batch(log.marker, header, entry_of(size))[0], sync=False)
    await file.close()
    await disk.close()


@pytest.mark.parametrize("seed", range(4))
async def test_nearly_full_segment_can_be_torn(seed: int, tmp_path: Path) -> None:
    """A chaos run has small segments, and a fault without effect makes the run inconclusive."""
    await write_log(tmp_path)
    await fill_segment(tmp_path, BATCH_HEADER_BYTES + 50)
    assert 0 < await tear(tmp_path, Random(seed)) < BATCH_HEADER_BYTES + 50
    disk = FileDisk()
    wal, found = await Wal.open(disk, str(tmp_path / "member" / "wal"), segment_bytes=SEGMENT_BYTES)
    await wal.close()
    await disk.close()
    assert found.torn is not None
    assert found.entries[-1].index == 12


async def test_already_torn_wal_is_left_alone(tmp_path: Path) -> None:
    await write_log(tmp_path)
    assert await tear(tmp_path, Random(1)) > 0
    before = {path: path.read_bytes() for path in (tmp_path / "member" / "wal").iterdir()}
    assert await tear(tmp_path, Random(1)) == 0
    assert before == {path: path.read_bytes() for path in (tmp_path / "member" / "wal").iterdir()}


async def test_missing_wal_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(StorageError):
        await tear(tmp_path, Random(1))
