"""Peers that reconnect, and snapshots that are sent or received, leave nothing behind in a member."""

import json
import os
import sys
import threading
from contextlib import ExitStack, contextmanager, suppress
from urllib.request import urlopen

import pytest

from raftkv.lab.cluster.launcher import MemberChild, MemberConfig, environment
from raftkv.platform.network import loop_factory
from raftkv.raft.progress import MAX_IN_FLIGHT
from raftkv.server.config import Config
from tests.authority import Authority
from tests.server.leftovers import collector_off, cycles_of, descriptors, new_objects, serving, wait_until

pytestmark = pytest.mark.e2e

KEPT_ENTRIES = 10
FLAGS = ("--snapshot-count", str(KEPT_ENTRIES), "--unsafe-no-fsync", "true")

OF_A_CONNECTION = ("aiohttp.", "ssl.", "raftkv.tls", "_asyncio.Task", "uvloop.loop.TCPTransport")
STORE = "raftkv.server.state.mvcc.store.Store"


class Peer:
    """A member in a process of its own."""

    def __init__(self, name, flags, log):
        self._arguments = (
            name,
            [sys.executable, "-m", "raftkv", "serve", *flags],
            log,
            environment(os.environ),
        )
        self.start()

    def start(self):
        self._process = MemberChild(*self._arguments)

    def kill(self):
        self._process.crash()


@pytest.fixture(params=["http", pytest.param("https", marks=pytest.mark.long)])
def cluster(request, tmp_path):
    """Yield a member that runs in this process, its two peers, and the client URLs of all three."""
    configs = [MemberConfig.on_free_ports(name, tmp_path / name) for name in ("n1", "n2", "n3")]
    flags = list(FLAGS)
    if request.param == "https":
        configs = [one._replace(peer_url=one.peer_url.replace("http:", "https:")) for one in configs]
        files = Authority(tmp_path).issue("peer", "127.0.0.1")
        flags += ["--peer-cert-file", files.certificate, "--peer-key-file", files.key]
        flags += ["--peer-trusted-ca-file", files.authorities]
    own, *others = ([*one.flags(configs), *flags] for one in configs)
    fields = {flag[2:].replace("-", "_"): value for flag, value in zip(own[::2], own[1::2], strict=True)}
    with ExitStack() as stack:
        peers = [Peer(f"n{n}", given, tmp_path / f"n{n}.log") for n, given in enumerate(others, 2)]
        for peer in peers:
            stack.callback(peer.kill)
        member = stack.enter_context(serving(Config.from_flags(fields), loop_factory()))
        yield member, peers, [one.client_url for one in configs]


@contextmanager
def frozen(member):
    thawed = threading.Event()
    member.loop.call_soon_threadsafe(thawed.wait)
    try:
        yield
    finally:
        thawed.set()


def post(url, path, **fields):
    """Send a request until it succeeds: an election may fail it."""

    def has_succeeded():
        with suppress(OSError), urlopen(f"{url}/v3/{path}", json.dumps(fields).encode(), timeout=10):
            return True
        return False

    wait_until(has_succeeded, lambda: f"{url} does not serve {path}")


def write(url, count):
    for _ in range(count):
        post(url, "kv/put", key="YQ==")


def assert_nothing_is_left(peers, open_before):
    for peer in peers:
        peer.kill()  # the connections that are still open are no leftovers

    def surplus():
        """Aiohttp's pools keep the last connection and the last error of each peer."""
        return {name: count for name, count in new_objects(*OF_A_CONNECTION).items() if count > len(peers)}

    wait_until(lambda: not surplus(), surplus)
    wait_until(lambda: descriptors() <= open_before, lambda: "a descriptor is still open")
    # A background task frees a replaced store, in slices.
    wait_until(lambda: new_objects(STORE).total() <= 1, lambda: "a replaced store is still in memory")
    assert cycles_of("raftkv.", "aiohttp.") == {}


def install_a_snapshot(member, urls):
    """Let the member fall behind its leader's log, and wait until it has caught up."""
    installed = member.log().count("installed")
    with frozen(member):
        write(urls[1], MAX_IN_FLIGHT + 5 * KEPT_ENTRIES)
    write(urls[0], 1)
    wait_until(lambda: member.log().count("installed") > installed, member.log)


def test_snapshots_that_are_received(cluster):
    member, peers, urls = cluster
    open_before = descriptors()
    with collector_off():
        install_a_snapshot(member, urls)
        # A leader that has just served a snapshot retains the log after it, and would send no second one.
        for peer in peers:
            peer.kill()
            peer.start()
        install_a_snapshot(member, urls)
        assert_nothing_is_left(peers, open_before)


def test_a_follower_that_restarts_and_is_sent_a_snapshot(cluster):
    member, peers, urls = cluster
    open_before = descriptors()
    with collector_off():
        # The first peer misses these writes, so once the second is down too, only this member can lead.
        peers[0].kill()
        write(urls[0], 5 * KEPT_ENTRIES)
        peers[1].kill()
        peers[0].start()
        wait_until(lambda: "sent database snapshot" in member.log(), member.log)
        write(urls[1], 1)  # through the follower
        assert_nothing_is_left(peers, open_before)
