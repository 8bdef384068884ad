"""A range that is read in pages equals the same range in one response."""

from itertools import product

import pytest

from raftkv.client import ResponseTooLarge, http, ops, pages
from raftkv.schema.kv import RangeResponse, ResponseHeader, SortOrder, SortTarget

KEYS = 12


@pytest.fixture
async def filled(client, name):
    """Keys whose order differs for each sort target, without ties."""
    for number in (5 * step % KEYS for step in range(KEYS)):
        await client.put(f"{name}{number:02}", "")
    for number in (7 * step % KEYS for step in range(KEYS)):
        await client.put(f"{name}{number:02}", f"{11 * number % KEYS:02}" * 200)
    return name


async def test_pages_equal_one_response(client, filled, monkeypatch):
    targets = (SortTarget.KEY, SortTarget.CREATE, SortTarget.MOD, SortTarget.VALUE)
    middle = (await client.get(f"{filled}06")).mod_revision
    cases = [{"sort_order": order, "sort_target": target} for order, target in product(SortOrder, targets)]
    cases += [{"limit": limit} for limit in (7, KEYS, KEYS + 1)]
    cases += [
        {"limit": 9, "sort_order": SortOrder.DESCEND},
        {"min_mod_revision": middle},
        {"revision": middle},
    ]
    cases += [{"keys_only": True}, {"count_only": True}]
    whole = [(await client.txn().then(ops.get_prefix(filled, **one)).commit()).results[0] for one in cases]
    monkeypatch.setattr(http, "MAX_REPLY_BYTES", 3000)
    monkeypatch.setattr(pages, "PAGE_BYTES", 1500)
    for options, expected in zip(cases, whole, strict=True):
        found = await client.get_prefix(filled, **options)
        assert (found.kvs, found.count, found.more) == (expected.kvs, expected.count, expected.more), options
    with pytest.raises(ResponseTooLarge, match="ask for fewer keys"):
        await client.txn().then(ops.get_prefix(filled)).commit()


async def test_later_pages_ignore_later_writes(client, filled, monkeypatch):
    monkeypatch.setattr(pages, "PAGE_KEYS", 5)
    reader = pages.Pages(ops.get_prefix(filled).request_range)
    before, found = await client.get_prefix(filled), None
    while found is None:
        op = ops.get(filled)
        op.request_range = reader.request()
        page = (await client.txn().then(op).commit()).results[0]
        header = ResponseHeader(revision=page.revision)
        found = reader.take(RangeResponse(header, page.kvs, page.more, page.count))
        await client.delete_prefix(filled)
    assert found == before
