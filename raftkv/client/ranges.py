"""Reads a range with asyncio, by the rules of ``pages``."""

from collections.abc import Awaitable, Callable

from raftkv.client.pages import Pages
from raftkv.client.results import Found
from raftkv.errors import RaftKvError
from raftkv.schema.kv import RangeRequest, RangeResponse


async def read_range(call: Callable[..., Awaitable[RangeResponse]], request: RangeRequest) -> Found:
    """Read a whole range. ``call`` sends the request for each page, as ``Http.call`` does."""
    pages = Pages(request)
    while True:
        try:
            page = await call("/v3/kv/range", pages.request(), RangeResponse, repeatable=True)
        except RaftKvError as error:
            pages.after(error)
        else:
            if (whole := pages.take(page)) is not None:
                return whole
