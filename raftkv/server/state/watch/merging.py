"""Merging of consecutive revisions into one reply for each range, when the delivery to watchers is late.

A reply costs a message and a socket write for each of its watchers, whereas its events are encoded once for
all of them. So a hundred revisions in one reply cost little more than one.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import TypeAlias, TypeVar

from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.versions import KEY, VALUE, Version

MAX_MERGED_BYTES = 45 * 1024
"""Limit on a reply of several revisions. A revision that would exceed it begins the next reply.

The JSON of such a reply stays below 64 KiB, the longest line that many readers accept by default.
"""

EVENT_OVERHEAD_BYTES = 256
"""Counted for each event beside its keys and values, so that a merged reply is encoded in one piece."""

Range = TypeVar("Range")

Changes: TypeAlias = dict[Range, list[Version]]
"""The changes of one or more consecutive whole revisions, for each watched range that they touch."""


def merge(
    revisions: Iterable[Changes[Range]], size_of: Callable[[Range, list[Version]], int]
) -> list[Changes[Range]]:
    """Join consecutive revisions for as long as no range's reply exceeds ``MAX_MERGED_BYTES``.

    The replies of all ranges end at the same revisions. At those, one progress notification is true of
    all watches on a stream.
    """
    merged: list[Changes[Range]] = []
    totals: Counter[Range] = Counter()
    for revision in revisions:
        sizes = {watched: size_of(watched, versions) for watched, versions in revision.items()}
        fits = all(totals[watched] + size <= MAX_MERGED_BYTES for watched, size in sizes.items())
        if not merged or not fits:
            merged.append({})
            totals.clear()
        totals.update(sizes)
        for watched, versions in revision.items():
            merged[-1].setdefault(watched, []).extend(versions)
    return merged


def reply_bytes(store: Store, versions: list[Version], *, prev_kv: bool) -> int:
    """Estimate the bytes of a reply's events. Too many events to merge are not measured one by one."""
    overhead = EVENT_OVERHEAD_BYTES * len(versions)
    if overhead > MAX_MERGED_BYTES:
        return overhead
    if prev_kv:
        versions = [*versions, *filter(None, map(store.previous, versions))]
    return overhead + sum(len(version[KEY]) + len(version[VALUE]) for version in versions)
