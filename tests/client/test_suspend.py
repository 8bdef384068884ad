"""A holder whose machine is suspended: its timers stop, while its lease runs out on the server."""

import asyncio
from types import SimpleNamespace

import pytest

from raftkv.client import SyncClient, sync, sync_streams
from raftkv.platform import clock
from raftkv.server import EmbeddedMember
from tests.waiting import until

TTL = 3000


@pytest.fixture(scope="module")
def member():
    with EmbeddedMember() as member:
        yield member


@pytest.fixture
def suspend(monkeypatch):
    """A function that lets seconds pass on the clock that counts a suspend, and on no other."""
    suspends, awake = [], clock.now
    for module in (clock, sync, sync_streams):
        monkeypatch.setattr(module, "now", lambda: awake() + sum(suspends))
    return suspends.append


async def test_holder_renews_after_a_short_suspend_and_is_told_after_a_long_one(member, suspend):
    async with member.client() as client, client.lock("job", ttl=TTL) as held:
        told = asyncio.create_task(held.lost.wait())
        deadline = held.lease._tenure.deadline
        suspend(TTL / 2)
        await until(lambda: held.lease._tenure.deadline > deadline)
        assert not held.lost.is_set()
        suspend(TTL)
        assert held.lost.is_set()
        await until(told.done)


async def test_the_same_holds_for_the_command_line(member, suspend):
    with sync_streams.Session(SyncClient(member.url), TTL) as session:
        deadline = session._tenure.deadline
        suspend(TTL / 2)
        await until(lambda: session._tenure.deadline > deadline)
        assert not session.loss
        suspend(TTL)
        await until(session.ended.is_set)


@pytest.mark.parametrize(
    ("system", "expected"),
    [("linux", "CLOCK_BOOTTIME"), ("darwin", "CLOCK_MONOTONIC"), ("win32", "monotonic")],
)
def test_each_system_uses_its_clock_that_counts_a_suspend(monkeypatch, system, expected):
    fake = SimpleNamespace(
        clock_gettime=str, CLOCK_MONOTONIC="CLOCK_MONOTONIC", monotonic=lambda: "monotonic"
    )
    if system == "linux":
        fake.CLOCK_BOOTTIME = "CLOCK_BOOTTIME"
    monkeypatch.setattr(clock, "time", fake)
    monkeypatch.setattr(clock, "sys", SimpleNamespace(platform=system))
    assert clock.now() == expected
