"""A small piece of ``python -m tests.tools.openapi``: each operation some times."""

from tests.tools.openapi.member import with_a_member
from tests.tools.openapi.requests import ask_everything


async def test_a_member_answers_everything_as_its_document_says(long: bool) -> None:
    statuses = await with_a_member(lambda url: ask_everything(url, 50_000 if long else 150))
    assert {200, 400} <= statuses.keys()
