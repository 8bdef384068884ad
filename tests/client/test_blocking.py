"""Behaviour that only ``BlockingClient`` has: threads, interrupts, forks and cleanup."""

import asyncio
import gc
import inspect
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftkv.client import BlockingClient, OutcomeUnknown, Tls
from raftkv.client.loop_thread import LoopThread
from raftkv.errors import ConfigError
from raftkv.lab.cluster.processes import wait_until
from raftkv.platform import signals
from raftkv.server import EmbeddedMember
from tests.client.fake import Member, is_silent
from tests.client.threaded import COUNTERPARTS

SECONDS = 30


@pytest.fixture(scope="module")
def url():
    with EmbeddedMember() as member:
        yield member.url


@pytest.fixture
def client(url):
    with BlockingClient(url) as client:
        yield client


def client_threads():
    return {thread for thread in threading.enumerate() if thread.name == "raftkv client"}


def parameters(function):
    return [(one.name, one.kind, one.default) for one in inspect.signature(function).parameters.values()]


@pytest.mark.parametrize(("blocking", "asynchronous"), COUNTERPARTS.items())
def test_every_method_has_a_blocking_twin_with_the_same_parameters(blocking, asynchronous):
    methods = dict(inspect.getmembers(asynchronous, inspect.isfunction))
    for name in {name for name in methods if not name.startswith("_")} - {"unread"}:
        assert parameters(getattr(blocking, name)) == parameters(methods[name]), name


def test_threads_share_a_client_and_a_lock(client, name):
    lock = client.lock(name + "lock")
    client.put(name, "0")

    def increment(_):
        with lock as held:
            client.put(name, str(int(client.get(name).value) + 1))
            return held.revision

    with ThreadPoolExecutor(6) as pool:
        tokens = list(pool.map(increment, range(12)))
    assert client.get(name).value == b"12"
    assert len(set(tokens)) == 12


def test_threads_that_share_a_watch_get_each_event_once(client, name):
    with client.watch(name) as watch, ThreadPoolExecutor(4) as pool:
        reads = [pool.submit(watch.next, SECONDS) for _ in range(12)]
        revisions = [client.put(name).revision for _ in reads]
        assert sorted(read.result().revision for read in reads) == revisions


async def test_it_works_inside_a_running_event_loop(url, name):
    with BlockingClient(url) as client, client.lock(name + "lock"):
        watch = client.watch(name)
        client.put(name, "v")
        assert next(watch).value == b"v"


def test_lock_is_not_reentrant_or_a_bool(client, name):
    lock = client.lock(name)
    with lock, pytest.raises(RuntimeError, match="already in use"), lock:
        pass
    with pytest.raises(TypeError, match="not acquired yet"):
        bool(client.try_lock(name))


def test_failed_try_lock_that_ends_on_another_thread_does_not_release_the_holder(client, name):
    lock = client.try_lock(name)
    with ThreadPoolExecutor(1) as enters, ThreadPoolExecutor(1) as exits, lock as held:
        assert enters.submit(lock.__enter__).result() is None
        exits.submit(lock.__exit__).result()
        assert client.get(held.key) is not None
    assert client.get(held.key) is None


def test_closing_an_idle_observation_ends_its_reader(client, name):
    leaders = client.election(name).observe()
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(list, leaders)
        assert wait_until(lambda: leaders._session.thread._calls, SECONDS)
        leaders.close()
        assert reading.result(SECONDS) == []


def test_close_ends_waiting_threads_and_later_calls(url, client, name):
    before = client_threads()
    other = BlockingClient(url)
    lease = other.lease(60)
    with ThreadPoolExecutor(2) as pool, client.lock(name):
        watching = pool.submit(list, other.watch(name + "idle"))
        locking = pool.submit(other.lock(name).acquire)
        assert wait_until(lambda: client.get_prefix(name).count == 2, SECONDS)
        other.close()
        assert watching.result(SECONDS) == []
        assert isinstance(locking.exception(SECONDS), RuntimeError)
    assert lease.lost.is_set()
    assert client_threads() <= before
    lease.release()
    other.close()
    with pytest.raises(RuntimeError, match="the client is closed"):
        other.get(name)


async def test_write_in_flight_at_close_has_an_unknown_outcome():
    async with Member(is_silent).serving() as member:
        client = BlockingClient(member.url)
        writing = asyncio.create_task(asyncio.to_thread(client.put, "k"))
        while not member.received:
            await asyncio.sleep(0.001)
        await asyncio.to_thread(client.close)
        with pytest.raises(OutcomeUnknown):
            await writing


def test_ctrl_c_during_a_lock_wait_leaves_the_queue(client, name):
    def interrupt():
        assert wait_until(lambda: client.get_prefix(name).count == 2, SECONDS)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    with client.lock(name), ThreadPoolExecutor(1) as pool:
        pool.submit(interrupt)
        with pytest.raises(KeyboardInterrupt):
            client.lock(name, timeout=SECONDS).acquire()
        assert wait_until(lambda: client.get_prefix(name).count == 1, SECONDS)


def test_result_that_an_interrupt_discards_is_undone(monkeypatch):
    result, undone = signals.result, []

    def interrupted(future):
        result(future)
        raise KeyboardInterrupt

    async def undo(value):
        undone.append(value)

    thread = LoopThread("test", lambda: asyncio.sleep(0))
    with monkeypatch.context() as patch:
        patch.setattr(signals, "result", interrupted)
        with pytest.raises(KeyboardInterrupt):
            thread.run(lambda: asyncio.sleep(0, "lock"), undo)
    thread.close()
    assert undone == ["lock"]


def test_thread_lives_as_long_as_any_object_of_the_client(url, client, name):
    before = client_threads()
    watch = BlockingClient(url).watch(name)
    gc.collect()
    client.put(name, "v")
    assert watch.next(SECONDS).value == b"v"
    del watch
    gc.collect()
    assert wait_until(lambda: client_threads() <= before, SECONDS)


def test_failed_constructor_leaves_no_thread():
    before = client_threads()
    with pytest.raises(ConfigError, match="No such file"):
        BlockingClient("https://127.0.0.1:1", tls=Tls("missing.pem"))
    assert client_threads() <= before


FORKS_AND_EXITS = """
import os, sys
from raftkv.client import BlockingClient

client = BlockingClient(sys.argv[1])
watch, lease, copy = client.watch("fork"), client.lease(60), client.live_copy("fork")
if (child := os.fork()) == 0:
    for use in (lease.time_to_live, lambda: copy.state):
        try:
            use()
        except RuntimeError as error:
            print(error, flush=True)
    client.put("child", "wrote")
    client.close()
    BlockingClient(sys.argv[1]).get("fork")
    sys.exit()
os.waitpid(child, 0)
client.put("fork", "after the child")
print(watch.next(30).value, client.get("child").value)
"""


def test_forked_child_can_use_the_client_but_not_its_leases_and_unclosed_clients_exit_silently(url):
    command = [sys.executable, "-W", "ignore:This process", "-c", FORKS_AND_EXITS, url]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == [
        *["the client was created before a fork: create one in each process"] * 2,
        "b'after the child' b'wrote'",
    ]
