"""Paginated reads of large ranges at a fixed revision."""

from collections.abc import Iterator
from typing import NamedTuple

from raftkv.cli.encoding import KeyValue, revision_of, to_base64
from raftkv.client import SyncClient, WrongAnswer

PAGE_KEYS = 1000
"""Keys per page. The limit shrinks if large values make a response too long."""


class Page(NamedTuple):
    """One page of sorted keys at ``revision``.

    ``total`` counts the keys from this page to the range's end.
    """

    revision: int
    total: int
    pairs: list[KeyValue]


def pages(client: SyncClient, bounds: tuple[bytes, bytes], revision: int = 0) -> Iterator[Page]:
    """Yield at least one page of the keys in ``bounds`` at ``revision`` (0 for the current one)."""
    (start, end), limit = bounds, PAGE_KEYS
    while True:
        body = {"key": to_base64(start), "range_end": to_base64(end), "limit": limit, "revision": revision}
        try:
            response = client.read("/v3/kv/range", body)
        except WrongAnswer:  # the response may have been too long
            if limit == 1:
                raise
            limit //= 10
            continue
        revision = revision or revision_of(response)
        pairs = [KeyValue.read(raw) for raw in response.get("kvs", [])]
        yield Page(revision, int(response.get("count", 0)), pairs)
        if not response.get("more"):
            return
        start = pairs[-1].key + b"\0"


def pairs_in(client: SyncClient, bounds: tuple[bytes, bytes], revision: int) -> Iterator[KeyValue]:
    """Yield the key-value pairs in ``bounds`` at ``revision``, one by one."""
    for page in pages(client, bounds, revision):
        yield from page.pairs
