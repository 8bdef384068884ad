"""Ranges of any size, read page by page as of one revision."""

from collections.abc import Iterator
from typing import NamedTuple

from raftkv.cli.kv.pairs import Pair, packed, revision_of
from raftkv.client import SyncClient, WrongAnswer

PAGE = 1000
"""Keys of a page; fewer where their values are so large that an answer would be too long."""


class Page(NamedTuple):
    """Some keys in their order, as of ``revision``; ``total``: those in the whole range from here on."""

    revision: int
    total: int
    pairs: list[Pair]


def pages(client: SyncClient, bounds: tuple[bytes, bytes], revision: int = 0) -> Iterator[Page]:
    """Yield the keys in ``bounds`` as of a revision, 0 = the present one; at least one page."""
    (start, end), limit = bounds, PAGE
    while True:
        body = {"key": packed(start), "range_end": packed(end), "limit": limit, "revision": revision}
        try:
            answer = client.read("/v3/kv/range", body)
        except WrongAnswer:  # too long, perhaps
            if limit == 1:
                raise
            limit //= 10
            continue
        revision = revision or revision_of(answer)
        pairs = [Pair.read(raw) for raw in answer.get("kvs", [])]
        yield Page(revision, int(answer.get("count", 0)), pairs)
        if not answer.get("more"):
            return
        start = pairs[-1].key + b"\0"


def pairs_in(client: SyncClient, bounds: tuple[bytes, bytes], revision: int) -> Iterator[Pair]:
    """Yield the same keys one by one."""
    for page in pages(client, bounds, revision):
        yield from page.pairs
