"""Fixtures that run a test with both clients against both systems, each of which is started once."""

import asyncio
import inspect
from contextlib import ExitStack
from functools import cache
from itertools import count

import pytest

from raftkv.client.retry import Call
from raftkv.platform import clock
from tests.client.systems import SYSTEMS
from tests.client.threaded import CLIENTS
from tests.virtual_time import skip_waits

PAIRS = [("blocking", "raftkv"), ("asyncio", "etcd"), ("asyncio", "raftkv"), ("blocking", "etcd")]
_numbers = count()


def pytest_generate_tests(metafunc):
    if "pair" in metafunc.fixturenames:
        params = [pytest.param(pair, id="-".join(pair), marks=pytest.mark.e2e) for pair in PAIRS]
        metafunc.parametrize("pair", params)


@pytest.fixture(autouse=True)
def _task_factory(request):
    if request.config.getoption("--eager-tasks") and inspect.iscoroutinefunction(request.function):
        request.getfixturevalue("eager_tasks")


@pytest.fixture
async def eager_tasks():
    """Start tasks at once, as Textual does. A member's are excepted: outside tests, it has its own loop."""

    def create_task(loop, coroutine, **options):
        frame = getattr(coroutine, "cr_frame", None)
        is_member = frame is not None and frame.f_globals.get("__name__", "").startswith("raftkv.server")
        return asyncio.Task(coroutine, loop=loop, **options | {"eager_start": not is_member})

    asyncio.get_running_loop().set_task_factory(create_task)


@pytest.fixture(scope="package")
def urls_of(tmp_path_factory):
    """A function that starts a system on first use, and returns its client URLs."""
    with ExitStack() as stack:
        yield cache(lambda system: stack.enter_context(SYSTEMS[system](tmp_path_factory.mktemp(system))))


@pytest.fixture
def urls(pair, urls_of):
    return urls_of(pair[1])


@pytest.fixture
def connect(pair):
    """The constructor of the client under test, for ``async with``."""
    return CLIENTS[pair[0]]


@pytest.fixture
async def client(connect, urls):
    async with connect(urls) as client:
        yield client


@pytest.fixture
def shorten_attempts(monkeypatch):
    """A function that shortens the attempts at one silent member. A member that answers has all its time."""
    attempt_timeout = Call.attempt_timeout

    def shorten(url):
        def shortened(call, now):
            seconds = attempt_timeout(call, now)
            return seconds / 1000 if call.endpoint.url == url else seconds

        monkeypatch.setattr(Call, "attempt_timeout", shortened)

    return shorten


@pytest.fixture
async def virtual_time(monkeypatch):
    """Put the test's event loop and its clients on virtual time, in which the machine's stalls do not count.

    The members must run on that loop too.
    """
    skip_waits()
    monkeypatch.setattr(clock, "now", asyncio.get_running_loop().time)
    monkeypatch.setattr(clock, "wall_offset", lambda: 0.0)


@pytest.fixture
async def block_loop(monkeypatch):
    """Use virtual time that never waits for a socket, and give a function that blocks the loop in it."""
    block = skip_waits(awaits_sockets=False)
    monkeypatch.setattr(clock, "now", asyncio.get_running_loop().time)
    monkeypatch.setattr(clock, "monotonic", asyncio.get_running_loop().time)
    monkeypatch.setattr(clock, "wall_offset", lambda: 0.0)
    return block


@pytest.fixture
def name():
    """A key prefix that no other test uses."""
    return f"test-{next(_numbers)}/"
