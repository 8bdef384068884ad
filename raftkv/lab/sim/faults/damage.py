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
    """Flip one bit in the newest snapshot or well before the end of the WAL. Return the file and offset.

    ``where`` is "wal" or "snapshot". The result is "" if there is no suitable file.
    """
    names = _files(disk, where)
    # By file: the number of bytes at its start in which the bit may be.
    used = {name: _used(disk, name) for name in names}
    if where == "wal":
        # A torn batch can be longer than everything before it, so half of the used bytes may be too far.
        ends = _ends_of_log(disk, names, "flip")
        used = {
            name: min(size // 2, ends.get(name, 0))
            for name, size in used.items()
            if size >= MIN_ROT_SEGMENT_BYTES
        }
    if not used:
        return ""
    name, size = list(used.items())[-1]  # the newest file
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
    if only:
        ends = {name: end for name, end in ends.items() if name == only}
    min_bytes = SECTOR_BYTES if kind == "zero" else 1
    candidates = [name for name, end in ends.items() if end >= min_bytes]
    if not candidates:
        return ""
    name = random.choice(candidates)
    if kind == "gone":
        disk.lose(name)
        return f"gone {name}"
    return f"{kind} {name} {_corrupt(disk.names[name], kind, ends[name], random)}"


def _corrupt(inode: Inode, kind: str, end: int, random: Random) -> str:
    """Flip a bit, zero some sectors or cut a file, before offset ``end``. Return where the damage begins."""
    content = inode.live
    if kind == "flip":
        offset = random.randrange(end)
        content[offset] ^= 1 << random.randrange(8)
    elif kind == "zero":
        end_sector = random.randrange(end // SECTOR_BYTES) + 1
        first_sector = max(0, end_sector - random.randint(1, MAX_ZEROED_SECTORS))
        offset, stop = first_sector * SECTOR_BYTES, end_sector * SECTOR_BYTES
        content[offset:stop] = bytes(stop - offset)
    else:
        # Cut at a random offset. Recovery takes 8 or more zeros after a batch for preallocated space, and
        # would not notice the loss, so the cut then moves back into those zeros.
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
        return dict.fromkeys(segments[:-1], 1)  # all but the newest; any offset above 0 will do
    if kind == "cut":
        # A segment records its own length, so a cut is noticed anywhere.
        return {name: _used(disk, name) or len(disk.content(name)) for name in segments}
    # Damage in or after the last intact batch would look like a write that a crash has torn.
    position, offset = last_batch(disk, segments)
    ends = {name: _used(disk, name) for name in segments[:position]}
    if segments:
        ends[segments[position]] = offset
    return ends


def last_batch(disk: SimDisk, segments: Sequence[str]) -> tuple[int, int]:
    """Find the last intact batch of a WAL. Return its index in ``segments`` and its offset, or (0, 0).

    Each batch begins with its segment's marker, so this searches backwards for one at which a batch decodes.
    A segment's first batch counts as beginning at offset 0.
    """
    for number in reversed(range(len(segments))):
        content = bytes(disk.content(segments[number]))
        try:
            header, begin = decode_segment_header(content)
        except BadFrame, FormatTooNew:
            continue
        found = content.rfind(header.marker)
        while found >= begin:
            try:
                decode_batch(content, found, header.marker)
            except BadFrame:
                # Go on with the previous marker, which may overlap this one.
                found = content.rfind(header.marker, 0, found + MARKER_BYTES - 1)
            else:  # the first batch is written together with the segment header
                return number, found if found > begin else 0
    return 0, 0


def _files(disk: SimDisk, where: str) -> list[str]:
    """Return the sorted paths of the WAL segments or of the snapshots."""
    if where == "wal":
        directory, suffix = LOG, ".wal"
    elif where == "snapshot":
        directory, suffix = SNAPSHOTS, ".snap"
    else:
        raise ConfigError(f"cannot damage {where!r}; use wal or snapshot")
    return sorted(name for name in disk.names if name.startswith(directory) and name.endswith(suffix))


def _used(disk: SimDisk, name: str) -> int:
    return len(bytes(disk.content(name)).rstrip(b"\0"))
