"""Corrupts a small WAL at every offset, one at a time. Also used on mutants."""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from raftkv.errors import StorageCorrupt, StorageError
from raftkv.lab.sim.world.disk import PowerLoss, SimDisk
from raftkv.server.storage.records import BATCH_HEADER_BYTES, Batch, RecordType
from raftkv.server.storage.recovery import RecoveredLog, read_log
from raftkv.server.storage.segments import Segment
from tests.server.storage.logs import (
    DIRECTORY,
    FIRST_MODEL,
    SMALL_SEGMENT,
    Mark,
    Model,
    Release,
    Step,
    abandon,
    after_step,
    append,
    carry_out,
    create,
    held,
    install,
    ref,
    reopen,
    replace,
    vote,
)

STEPS: tuple[Step, ...] = (
    (append(2, 3),),
    (vote(2), append(5, 2, term=2)),
    (replace(6, 4, term=3, size=60),),
    Mark((ref(2, 1),)),
    (append(10, 3, term=3, size=30),),
    (vote(4),),
    Mark((ref(2, 1), ref(11, 3))),
    (append(13, 2, term=4),),
    (vote(5), append(15)),
)
MARKED_STEPS: tuple[Step, ...] = (
    *STEPS,
    Mark((ref(13, 4),)),
    Release((append(16, 3, term=5, size=60),)),
    (append(19, 6, term=5, size=60),),
)
RELEASED_STEPS: tuple[Step, ...] = (
    *MARKED_STEPS[:-1],
    (install(40, 6), append(41, 3, term=6)),
    (append(44, 2, term=6),),
)
"""Small WALs with every record type, with and without their first segments."""

Damage = Callable[[bytearray, int], None]


def flip(content: bytearray, offset: int) -> None:
    """Flip one bit."""
    content[offset] ^= 1 << offset * 5 % 8


def wipe(content: bytearray, offset: int) -> None:
    """Zero 48 bytes, which is less than the smallest batch."""
    content[offset : offset + 48] = bytes(len(content[offset : offset + 48]))


class Killed(NamedTuple):
    """The WAL of a killed process. ``last`` is the offset of the last batch in the last used segment."""

    disk: SimDisk
    ends: dict[str, int]
    last_path: str
    last: int
    before: Model
    after: Model


async def killed_log(steps: tuple[Step, ...] = STEPS) -> Killed:
    """Return a durable WAL of several segments, with no later header to prove its last batch durable."""
    disk = SimDisk()
    log = await create(disk, SMALL_SEGMENT)
    model = before = FIRST_MODEL
    ends: dict[str, int] = {}
    start = 0
    for step in steps:
        start = log._segment.offset
        await carry_out(log, model, step)
        before, model = model, after_step(model, step)
        ends[log._segment.path] = log._segment.offset
    last_path = log._segment.path
    ends = {segment.path: ends[segment.path] for segment in log._segments}
    disk.crash()
    await abandon(log)
    assert len(ends) > 2
    assert 64 < start < ends[last_path]
    return Killed(disk, ends, last_path, start, before, model)


async def check_everywhere(
    damage: Damage, width: int, steps: tuple[Step, ...] = STEPS
) -> Counter[tuple[str, str]]:
    """Corrupt ``width`` bytes at each offset, and count the cases by region and result.

    Before the last batch, recovery must fail. The last batch could be torn, so it must be erased and
    reported. After the end, corruption must be harmless. Raises AssertionError.
    """
    log = await killed_log(steps)
    regions = await regions_of(log)
    found: Counter[tuple[str, str]] = Counter()
    for path, end in log.ends.items():
        for offset in range(len(log.disk.content(path))):
            proven = path != log.last_path or offset < log.last
            if path == log.last_path and offset < log.last < offset + width:
                continue  # this spans the last two batches, and may destroy the proof of durability
            wanted = "harmless" if offset >= end else "refused" if proven else "cut"
            if await _check_place(log, path, offset, damage, wanted):
                found[regions[path][offset], wanted] += 1
    return found


async def check_every_flip() -> None:
    """Flip a bit of every byte."""
    assert (await check_everywhere(flip, 1)).total() > 1000


async def regions_of(log: Killed) -> dict[str, list[str]]:
    """Return the name of the region that each byte of each segment belongs to."""
    regions = {path: ["not used"] * len(log.disk.content(path)) for path in log.ends}

    def note(segment: Segment, batch: Batch, data: bytes) -> None:
        row = regions[segment.path]
        header = batch.start - BATCH_HEADER_BYTES
        row[: segment.offset] = [
            name if name != "not used" else "segment header" for name in row[: segment.offset]
        ]
        row[header : batch.start] = ["batch header"] * BATCH_HEADER_BYTES
        offset = batch.start
        while offset < batch.end:
            length = 8 + int.from_bytes(data[offset + 4 : offset + 8], "little")
            row[offset : offset + length] = [f"{RecordType(data[offset]).name.lower()} record"] * length
            offset += length

    await read_log(log.disk.power_loss(PowerLoss.ALL), DIRECTORY, into=RecoveredLog(note))
    return regions


async def _check_place(log: Killed, path: str, offset: int, damage: Damage, wanted: str) -> bool:
    """Check that corruption at an offset has the result ``wanted``. Return False if no byte changed."""
    disk = log.disk.power_loss(PowerLoss.ALL)
    intact = bytes(disk.content(path))
    damage(disk.content(path), offset)
    if disk.content(path) == intact:
        return False
    disk.settle()
    place = f"{path} at {offset}"
    try:
        recovered = await reopen(disk, SMALL_SEGMENT)
    except StorageCorrupt as error:
        assert wanted == "refused", f"{place}: expected {wanted}, but recovery failed: {error}"
        return True
    except StorageError as error:
        raise AssertionError(f"{place}: {error!r}") from error
    assert wanted != "refused", f"{place}: damage was not seen"
    assert held(recovered) == (log.before if wanted == "cut" else log.after), place
    if wanted == "cut":
        assert recovered.torn is not None, place
        assert recovered.torn.offset == log.last, place
    return True
