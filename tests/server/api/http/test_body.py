"""Incomplete bodies share one memory budget, and always return their part of it."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp import StreamReader
from aiohttp.base_protocol import BaseProtocol

from raftkv.errors import MessageTooLarge, TooManyRequests
from raftkv.server.api.decoding import BodyBudget
from raftkv.server.api.http.body import BodyTooSlow, _read_pieces, body_values


def stream(*pieces: bytes, ends: bool = True) -> StreamReader:
    loop = asyncio.get_running_loop()
    protocol = BaseProtocol(loop)
    protocol.connection_made(asyncio.Transport())
    reader = StreamReader(protocol, 2**16, loop=loop)
    for piece in pieces:
        reader.feed_data(piece)
    if ends:
        reader.feed_eof()
    return reader


async def test_complete_body_is_joined_and_releases_its_budget() -> None:
    budget = BodyBudget(100)
    assert await _read_pieces(stream(b"abc", b"def"), 10, 10, budget) == b"abcdef"
    assert budget.held == 0


async def test_bodies_over_the_shared_budget_are_rejected() -> None:
    budget = BodyBudget(100)
    budget.reserve(95)
    with pytest.raises(TooManyRequests):
        await _read_pieces(stream(b"abcdef"), 10, 10, budget)
    assert budget.held == 95


async def test_oversized_body_releases_its_budget() -> None:
    budget = BodyBudget(100)
    with pytest.raises(MessageTooLarge):
        await _read_pieces(stream(b"abcdef"), 5, 5, budget)
    assert budget.held == 0


async def test_disconnect_releases_the_budget() -> None:
    budget = BodyBudget(100)
    reading = asyncio.create_task(_read_pieces(stream(b"abc", ends=False), 10, 10, budget))
    await asyncio.sleep(0)
    assert budget.held == 3
    reading.cancel()
    await asyncio.wait({reading})
    assert budget.held == 0


async def test_value_that_trickles_in_still_times_out() -> None:
    """Otherwise a few clients could occupy the whole budget indefinitely."""
    budget = BodyBudget(1000, seconds=0.05)
    content = stream(b'{"a":1}{"a":"', ends=False)
    request = SimpleNamespace(content=content, headers={})
    values = body_values(request, 500, 500, budget)  # type: ignore[arg-type]
    assert await anext(values) == b'{"a":1}'
    rest = asyncio.ensure_future(anext(values))
    for _ in range(200):
        if not rest.done():
            content.feed_data(b"a")
            await asyncio.sleep(0.005)
    with pytest.raises(BodyTooSlow):
        await rest
    assert budget.held == 0
