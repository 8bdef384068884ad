"""The rules for reading a large range in pages at one revision. Does no I/O."""

from dataclasses import replace
from operator import attrgetter

from raftkv.client.errors import ResponseTooLarge
from raftkv.client.results import Found, found
from raftkv.schema.kv import KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget

PAGE_KEYS = 10_000
PAGE_BYTES = 8 << 20
"""A page has at most this many keys, and about this many bytes if its pairs are like the previous page's."""

SMALL_PAGE_KEYS = 16
"""Keys in the page after one that was too large. This many values of the default maximum size fit."""

_SORT_FIELDS: dict[int, str] = {
    SortTarget.KEY: "key",
    SortTarget.VERSION: "version",
    SortTarget.CREATE: "create_revision",
    SortTarget.MOD: "mod_revision",
    SortTarget.VALUE: "value",
}


class Pages:
    """One range read: send ``request()``, and pass the outcome to ``take`` or ``after``, until a result.

    Pages follow the order of the keys. A read in any other order is first tried in one piece; if that is too
    large, its pages are sorted here.
    """

    def __init__(self, request: RangeRequest) -> None:
        self._request = request
        self._is_by_key = request.sort_target == SortTarget.KEY and request.sort_order in (
            SortOrder.NONE,
            SortOrder.ASCEND,
        )
        self._limit = max(request.limit, 0)
        self._size = PAGE_KEYS if self._is_by_key and request.range_end and not request.count_only else 0
        self._first: Found | None = None
        self._kvs: list[KeyValue] = []

    def request(self) -> RangeRequest:
        """Return the request for the next page."""
        whole = self._request
        if not self._size:
            return whole
        page = replace(whole, limit=self._size)
        if not self._is_by_key:
            page.sort_order, page.sort_target = SortOrder.NONE, SortTarget.KEY
            page.keys_only = whole.keys_only and whole.sort_target != SortTarget.VALUE
        elif self._limit:
            page.limit = min(self._size, self._limit - len(self._kvs))
        if self._first is not None:
            page.key = self._kvs[-1].key + b"\0"
            page.revision = whole.revision if whole.revision > 0 else self._first.revision
        return page

    def take(self, reply: RangeResponse) -> Found | None:
        """Record a page, and return the whole result if it was the last."""
        if not self._size:
            return found(reply)
        first = self._first = self._first or found(reply)
        self._kvs += reply.kvs
        if reply.more and reply.kvs and not (self._is_by_key and len(self._kvs) == self._limit):
            size = sum(len(pair.key) + len(pair.value) for pair in reply.kvs)
            self._size = min(max(PAGE_BYTES * len(reply.kvs) // max(size, 1), 1), PAGE_KEYS)
            return None
        if self._is_by_key:
            return replace(first, kvs=self._kvs, more=reply.more)
        whole = self._request
        field = attrgetter(_SORT_FIELDS[whole.sort_target])
        kvs = sorted(self._kvs, key=field, reverse=whole.sort_order == SortOrder.DESCEND)
        kvs = [replace(pair, value=b"") for pair in kvs] if whole.keys_only else kvs
        return replace(first, kvs=kvs[: self._limit or None], more=0 < self._limit < len(kvs))

    def after(self, error: ResponseTooLarge) -> None:
        """Prepare a request for a smaller page, or raise the error if there is none."""
        if not self._request.range_end or self._size == 1:
            raise error
        self._size = min(self._size // 2, SMALL_PAGE_KEYS) or SMALL_PAGE_KEYS
