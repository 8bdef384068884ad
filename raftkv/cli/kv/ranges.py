"""Paginated reads of large ranges at a fixed revision."""

from collections.abc import Iterator
from typing import NamedTuple

from raftkv.cli.encoding import Pair, packed, revision_of
from raftkv.client import SyncClient, WrongAnswer

PAGE = 1000
"""Keys per page. The limit shrinks if large values make a response too long."""


class Page(NamedTuple):
    """One page of sorted keys at ``revision``.

    ``total`` counts the keys from this page to the range's end.
    """

    revision: int
    total: int
    pairs: list[Pair]


def pages(client: SyncClient, bounds: tuple[bytes, bytes], revision: int = 0) -> Iterator[Page]:
    """Yield at least one page of the keys in ``bounds`` at ``revision`` (0 for the current one)."""
    (start, end), limit = bounds, PAGE
    while True:
        body = {"key": packed(start), "range_end": packed(end), "limit": limit, "revision": revision}
        try:
            answer = client.read("/v3/kv/range", body)
        except WrongAnswer:  # the response may have been too long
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
    """Yield the key-value pairs in ``bounds`` at ``revision``, one by one."""
    for page in pages(client, bounds, revision):
        yield from page.pairs
