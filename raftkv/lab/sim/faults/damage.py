"""Disk corruption: flipped bits, zeroed sectors, truncated files and missing files.

No store can distinguish corruption of the last WAL batch from a batch that a crash tore before it was
acknowledged. Any other corruption leaves evidence, so a member must either detect it or recover without the
data. The faults here always leave that evidence:

- ``flip``, ``zero`` and ``rot`` stay before the last intact batch, which proves that everything before it was
  durable.
- ``cut`` may remove the last batch too, because a segment records its own length. It leaves fewer than eight
  trailing zeros, since more than that directly after a batch means that only unused space was lost. It
  empties the file rather than leave only zeros, which would look like an unused segment.
- ``gone`` deletes any segment except the newest, whose number reveals the gap.

Faults can accumulate, and each preserves the evidence of earlier ones. The WAL records a snapshot's size and
checksum, so any byte of a snapshot may be corrupted.
"""

from collections.abc import Sequence
from random import Random

from raftkv.errors import ConfigError, FormatTooNew
from raftkv.lab.sim.world.disk import SECTOR_BYTES, Inode, SimDisk
from raftkv.lab.sim.world.members import LOG, SNAPSHOTS
from raftkv.server.storage.records import MARKER_BYTES, BadFrame, decode_batch, decode_segment_header

DAMAGE_KINDS = ("flip", "zero", "cut", "gone")

MAX_ZEROED_SECTORS = 8
"""The maximum number of consecutive sectors that ``zero`` overwrites."""

MIN_ROT_SEGMENT_BYTES = 4096
"""``rot`` skips WAL segments with fewer used bytes than this, and flips a bit in the first half only."""


def rot(disk: SimDisk, where: str, random: Random) -> str:
    """Flip one bit in the newest snapshot or well before the end of the WAL. Return the file and offset."""
    names = _files(disk, where)
    used = {name: _used(disk, name) for name in names}
    if where == "wal":
        # A torn batch can be longer than everything before it, so half of the used bytes may be too far.
        ends = _ends_of_log(disk, names, "flip")
        used = {
            name: min(size // 2, ends.get(name, 0))
            for name, size in used.items()
            if size >= MIN_ROT_SEGMENT_BYTES
        }
    name, size = next(reversed(used.items()), ("", 0))
    if not size:
        return ""
    offset = random.randrange(size)
    disk.content(name)[offset] ^= 1 << random.randrange(8)
    disk.settle()
    return f"{name} {offset}"


def damage(disk: SimDisk, where: str, kind: str, random: Random, only: str = "") -> str:
    """Corrupt a WAL segment or a snapshot. Return a description, or "" if there is no suitable file.

    ``only`` restricts the choice to one file. Raises ConfigError for an unknown kind of corruption.
    """
    if kind not in DAMAGE_KINDS:
        raise ConfigError(f"unknown kind of damage {kind!r}; use one of {', '.join(DAMAGE_KINDS)}")
    names = _files(disk, where)
    if where == "wal":
        ends = _ends_of_log(disk, names, kind)
    else:
        ends = {name: len(disk.content(name)) for name in names}
    ends = {name: end for name, end in ends.items() if only in ("", name)}
    hit = [name for name, end in ends.items() if end >= (SECTOR_BYTES if kind == "zero" else 1)]
    if not hit:
        return ""
    name = random.choice(hit)
    if kind == "gone":
        disk.lose(name)
        return f"gone {name}"
    return f"{kind} {name} {_corrupt(disk.names[name], kind, ends[name], random)}"


def _corrupt(inode: Inode, kind: str, end: int, random: Random) -> str:
    """Corrupt a file before offset ``end`` and return the offset."""
    content = inode.live
    if kind == "flip":
        offset = random.randrange(end)
        content[offset] ^= 1 << random.randrange(8)
    elif kind == "zero":
        last = random.randrange(end // SECTOR_BYTES) + 1
        offset = max(0, last - random.randint(1, MAX_ZEROED_SECTORS)) * SECTOR_BYTES
        content[offset : last * SECTOR_BYTES] = bytes(last * SECTOR_BYTES - offset)
    else:
        kept = content[: random.randrange(end)]
        offset = len(kept)
        if any(content):
            used = len(kept.rstrip(b"\0"))
            offset = min(offset, used + MARKER_BYTES - 1) if used else 0
        del content[offset:]
    inode.settle()
    return str(offset)


def _ends_of_log(disk: SimDisk, segments: Sequence[str], kind: str) -> dict[str, int]:
    """Return, for each segment, the offset before which this kind of corruption is detectable."""
    if kind == "gone":
        return dict.fromkeys(segments[:-1], 1)
    if kind == "cut":
        return {name: _used(disk, name) or len(disk.content(name)) for name in segments}
    last, start = last_batch(disk, segments)
    return {name: _used(disk, name) for name in segments[:last]} | {
        name: start for name in segments[last : last + 1]
    }


def last_batch(disk: SimDisk, segments: Sequence[str]) -> tuple[int, int]:
    """Return the segment position and the offset of the last intact batch, or (0, 0) if there is none."""
    for number in reversed(range(len(segments))):
        content = bytes(disk.content(segments[number]))
        try:
            header, begin = decode_segment_header(content)
        except (BadFrame, FormatTooNew):
            continue
        found = content.rfind(header.marker)
        while found >= begin:
            try:
                decode_batch(content, found, header.marker)
            except BadFrame:
                found = content.rfind(header.marker, 0, found + MARKER_BYTES - 1)
            else:  # the first batch is written together with the segment header
                return number, found if found > begin else 0
    return 0, 0


def _files(disk: SimDisk, where: str) -> list[str]:
    """Return the sorted paths of the WAL segments or of the snapshots."""
    directory, suffix = {"wal": (LOG, ".wal"), "snapshot": (SNAPSHOTS, ".snap")}.get(where, ("", ""))
    if not directory:
        raise ConfigError(f"cannot damage {where!r}; use wal or snapshot")
    return sorted(name for name in disk.names if name.startswith(directory) and name.endswith(suffix))


def _used(disk: SimDisk, name: str) -> int:
    return len(bytes(disk.content(name)).rstrip(b"\0"))
