"""The cost of a request, counted in function calls and WAL batches rather than timed.

Three members run in this process, clients talk to one of them over sockets, and ``sys.setprofile`` counts
every function call, including C functions. The bounds are a fifth above the measured counts. A change that
costs more has to raise them. The counts depend on the versions of Python and aiohttp, so only ``--long``
checks them.
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from raftkv.raft import Role
from raftkv.server.config import Config
from raftkv.server.main import Server
from raftkv.server.node import outbound
from raftkv.server.storage import disk
from tests.server.api.http.client import encode
from tests.server.in_loop import start
from tests.server.single_member import free_port

pytestmark = pytest.mark.slow

MEMBERS = 3
PUTS = 100
CLIENTS = 16
ROUNDS = 20

SINGLE_PUT = 1_720
"""Bound on the calls of all members per put, with a single client."""

CONCURRENT_PUT = 705
"""The same with concurrent clients."""

RANGE, TXN, KEEPALIVE = 345, 1_040, 435
"""The same for a single-key range, a compare-and-swap txn and a lease keepalive."""


def config_of(directory: Path, names: dict[str, str], name: str) -> Config:
    client = f"http://127.0.0.1:{free_port()}"
    flags = {
        "name": name,
        "data_dir": str(directory / name),
        "listen_client_urls": client,
        "advertise_client_urls": client,
        "listen_peer_urls": names[name],
        "initial_advertise_peer_urls": names[name],
        "initial_cluster": ",".join(f"{member}={url}" for member, url in names.items()),
        "heartbeat_interval": "500",  # slow ticks, so that they add few calls
        "election_timeout": "2500",
    }
    return Config.from_flags(flags)


@pytest.fixture
async def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[list[Server]]:
    # A slow fsync moves writes to a worker thread, which adds calls; the counts must not depend on the disk.
    monkeypatch.setattr(disk, "FAST_SYNC_SECONDS", 3600.0)
    names = {f"n{number}": f"http://127.0.0.1:{free_port()}" for number in range(MEMBERS)}
    async with AsyncExitStack() as stack:
        servers = []
        for name in names:
            member = await start(config_of(tmp_path, names, name))
            stack.push_async_callback(member.stop)
            servers.append(member.server)
        yield servers


@pytest.fixture
async def leader(cluster: list[Server]) -> Server:
    async with asyncio.timeout(60):
        while not (leading := [s for s in cluster if s.node.status().role is Role.LEADER]):
            await asyncio.sleep(0.05)
        await leading[0].node.recovered()
        await leading[0].node.read_barrier()
    return leading[0]


class Calls:
    """A context manager that counts this thread's function calls."""

    def __init__(self) -> None:
        self.count = 0

    def __enter__(self) -> Calls:
        def note(frame: object, event: str, argument: object) -> None:
            self.count += event in ("call", "c_call")

        sys.setprofile(note)
        return self

    def __exit__(self, *_: object) -> None:
        sys.setprofile(None)


PUT = b'{"key":"YQ==","value":"%s"}' % (b"QUJD" * 85)


async def puts(leader: Server, count: int, request: bytes = encode("/v3/kv/put", PUT)) -> None:
    """Send ``count`` requests (puts by default) sequentially on one connection."""
    port = int(leader.config.listen_client_urls[0].rpartition(":")[2])
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for _ in range(count):
        writer.write(request)
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 200 ")
        if b"Transfer-Encoding: chunked" in head:
            await reader.readuntil(b"\r\n0\r\n\r\n")
        else:
            await reader.readexactly(int(head.partition(b"Content-Length: ")[2].partition(b"\r")[0]))
    writer.close()
    await writer.wait_closed()


@pytest.fixture
def report(capsys: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    def write(text: str) -> None:
        with capsys.disabled():
            sys.stdout.write(f"\n{text}\n")

    return write


@pytest.fixture
async def deferring_leader(leader: Server, monkeypatch: pytest.MonkeyPatch) -> Server:
    """The leader, with replication to one follower deferred however slow this machine is."""
    async with asyncio.timeout(60):
        while not all(member.client_urls for member in leader.node.members()):
            await asyncio.sleep(0.05)
    # A follower that has just published itself counts as having clients, for a heartbeat and two races.
    for _ in range(2):
        await puts(leader, 1)
        await asyncio.sleep(1.1 * leader.config.heartbeat_interval / 1000)
    for name in ("COMMIT_DELAY_SECONDS", "ENTRIES_DELAY_SECONDS", "RACE_SECONDS"):
        monkeypatch.setattr(outbound, name, 3600.0)
    return leader


@pytest.mark.long
async def test_calls_per_put_with_a_single_client_are_bounded(
    deferring_leader: Server, report: Callable[[str], None]
) -> None:
    await puts(deferring_leader, PUTS)
    with Calls() as calls:
        await puts(deferring_leader, PUTS)
    report(f"sequential put: {calls.count / PUTS:.0f} calls of three members")
    assert calls.count / PUTS < SINGLE_PUT


async def test_sequential_put_is_fsynced_by_only_one_follower(
    cluster: list[Server], deferring_leader: Server
) -> None:
    followers = [server.node.wal.counters for server in cluster if server is not deferring_leader]
    before = sum(counters.batches for counters in followers)
    await puts(deferring_leader, PUTS)
    assert PUTS <= sum(counters.batches for counters in followers) - before < 1.5 * PUTS


async def test_concurrent_puts_are_batched(leader: Server, report: Callable[[str], None], long: bool) -> None:
    await puts(leader, PUTS)
    batches = leader.node.wal.counters.batches
    with Calls() as calls:
        await asyncio.gather(*(puts(leader, ROUNDS) for _ in range(CLIENTS)))
    count = CLIENTS * ROUNDS
    batches = leader.node.wal.counters.batches - batches
    report(f"a put of {CLIENTS} clients: {calls.count / count:.0f} calls; {count} puts in {batches} batches")
    if long:
        assert calls.count / count < CONCURRENT_PUT
    assert count / batches > CLIENTS / 4


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "body", "bound"),
    [
        ("kv/range", b'{"key":"YQ=="}', RANGE),
        (
            "kv/txn",
            b'{"compare":[{"key":"YQ==","target":"MOD","result":"GREATER","mod_revision":"0"}],'
            b'"success":[{"request_put":%s}],"failure":[{"request_range":{"key":"YQ=="}}]}' % PUT,
            TXN,
        ),
        ("lease/keepalive", b'{"ID":"7"}', KEEPALIVE),
    ],
    ids=["range", "txn", "keepalive"],
)
async def test_calls_per_range_txn_and_keepalive_are_bounded(
    path: str, body: bytes, bound: int, leader: Server, report: Callable[[str], None]
) -> None:
    await puts(leader, 1)
    await puts(leader, 1, encode("/v3/lease/grant", b'{"ID":"7","TTL":"600"}'))
    request = encode(f"/v3/{path}", body)
    await puts(leader, PUTS, request)
    with Calls() as calls:
        await asyncio.gather(*(puts(leader, ROUNDS, request) for _ in range(CLIENTS)))
    report(f"a {path} of {CLIENTS} clients: {calls.count / (CLIENTS * ROUNDS):.0f} calls")
    assert calls.count / (CLIENTS * ROUNDS) < bound
