"""Peers over TLS: members authenticate each other by certificate, and all others are refused."""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from raftkv.errors import ConfigError, PeerUnavailable
from raftkv.lab.cluster import free_ports
from raftkv.server.peer.bootstrap import started_before
from raftkv.server.peer.listener import connection_limit
from raftkv.tls.config import TlsConfig, TlsContexts
from raftkv.tls.contexts import Allowed, Files
from raftkv.trace import PeerDown, PeerRefused, SnapshotSent
from tests.authority import Authority
from tests.server.peer.members import PATIENT, QUICK, TIMEOUT_SECONDS, Member, heartbeat
from tests.server.peer.raw_client import frames, request

HTTPS = ("https://127.0.0.1:0",)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"))


def side(files: Files, *names: str) -> TlsConfig:
    return TlsConfig("peer-", files, client_cert_auth=True, allowed=Allowed(names), auto=False)


def with_(files: Files, *names: str) -> Callable[[], TlsContexts]:
    both = side(files, *names).both()
    return lambda: both


async def introduce(*members: Member, url: str = HTTPS[0]) -> None:
    for member in members:
        await member.start([url.format(member.member_id)])
    for member in members:
        member.transport.set_peers({one.member_id: one.urls for one in members if one is not member})


async def end(*members: Member) -> None:
    """Close members after disconnecting them from each other.

    A closing server leaks a connection that it accepts at the same moment (CPython issue 109564).
    """
    for member in members:
        member.transport.set_peers({})
    for _ in range(5):  # event-loop iterations until accepted connections have a handler
        await asyncio.sleep(0)
    for member in members:
        await member.transport.close()


async def test_a_peer_on_a_unix_socket_needs_a_certificate_for_localhost(authority, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    tls = with_(authority.issue("n1", "127.0.0.1"))
    one = Member(1, timing=PATIENT, tls=tls)
    await one.start(["unixs://peer"])
    with pytest.raises(ConfigError, match=r"fix the certificates first: unixs://peer: .*Hostname mismatch"):
        await started_before(1, {1: one.urls}, tls)
    await end(one)


@pytest.mark.parametrize("url", [*HTTPS, "unixs://localhost:{}", f"unixs://./{'A long name?' * 7}{{}}"])
async def test_streams_rpcs_and_fetches_work_over_tls(authority, tmp_path, monkeypatch, url: str) -> None:
    monkeypatch.chdir(tmp_path)
    one, two = (
        Member(n, timing=PATIENT, tls=with_(authority.issue(f"n{n}", "127.0.0.1", "localhost"), "n1", "n2"))
        for n in (1, 2)
    )
    one.snapshots[20, 3] = b"snapshot"
    await introduce(one, two, url=url)
    await one.connected(2)
    await two.connected(1)
    one.transport.send([heartbeat(1, 2)])
    await two.until(lambda: bool(two.messages))
    assert two.messages == [heartbeat(1, 2)]
    assert (await two.transport.fetch_snapshot(1, 20, 3, 0)).data == b"snapshot"
    assert SnapshotSent(2, 20, 8) in one.trace
    assert await one.transport.call(2, b"q", TIMEOUT_SECONDS) == b"answer to q"
    assert await started_before(1, {1: one.urls}, with_(authority.issue("n2", "127.0.0.1")))
    await end(one, two)


async def test_empty_member_does_not_start_if_certificates_block_its_check(
    authority: Authority, tmp_path: Path
) -> None:
    """A wiped member would otherwise start, and vote a second time once its certificate is renewed."""
    one = Member(1, timing=PATIENT, tls=with_(authority.issue("n1", "127.0.0.1"), "n1", "n2"))
    await one.start(HTTPS)
    stranger = Authority(tmp_path).issue("n2", "127.0.0.1")._replace(authorities=authority.path)
    for tls in (
        with_(stranger),
        with_(authority.issue("n2", "127.0.0.1", days=-1, file="late")),
        with_(authority.issue("n4", "127.0.0.1")),
        with_(authority.issue("n2", "127.0.0.1"), "n9"),
    ):
        with pytest.raises(ConfigError, match="can confirm that this one has not been started before"):
            await started_before(2, {1: one.urls}, tls)
    await end(one)
    assert not await started_before(2, {1: one.urls}, with_(stranger)), "no member is running"


async def test_client_without_a_valid_certificate_gets_nothing_and_does_no_harm(
    authority: Authority, tmp_path: Path
) -> None:
    """The client knows the cluster id and both member ids, which would be enough without TLS."""
    loose_ends: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: loose_ends.append(context))
    member = Member(1, timing=PATIENT, tls=with_(authority.issue("n1", "127.0.0.1"), "n1", "n2"))
    member.snapshots[20, 3] = b"snapshot"
    await member.start(HTTPS)
    address = urlsplit(member.urls[0])
    other = Authority(tmp_path).issue("n2", "127.0.0.1")._replace(authorities=authority.path)
    strangers = {
        "without TLS": None,
        "without a certificate": authority.calling(),
        "from another CA": authority.calling(other),
        "with an expired certificate": authority.calling(authority.issue("n2", days=-1, file="late")),
        "with a client's certificate": authority.calling(authority.issue("alice")),
    }
    for name, context in strangers.items():
        for words in (
            request() + frames(heartbeat(2, 1)),
            request(method="GET", path="/raftkv/peer/snapshot/v1/14-3?offset=0"),
            request(method="GET", path="/members"),
            b"\0" * 1000,
        ):
            assert await exchange_over_tls(address.hostname, address.port, context, words) in (b"", None), (
                name
            )
    assert await exchange_over_tls(
        address.hostname, address.port, authority.calling(authority.issue("n2")), request()
    )
    assert member.messages == member.asked == loose_ends == []
    refused = [event.reason for event in member.traced(PeerRefused)]
    assert any("did not return a certificate" in reason for reason in refused), refused
    assert any("'alice' is not allowed" in reason for reason in refused), refused
    await end(member)


async def exchange_over_tls(
    host: str | None, port: int | None, tls: ssl.SSLContext | None, words: bytes
) -> bytes | None:
    """Send data and return the response; None if the connection fails."""
    try:
        reader, writer = await asyncio.open_connection(host, port, ssl=tls)
    except OSError:
        return None
    try:
        writer.write(words)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            heard = await reader.read(1000)
        return heard if tls is not None else b""  # without TLS: an alert, or nothing
    except OSError:
        return None
    finally:
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()


@pytest.mark.parametrize(
    ("theirs", "reason"),
    [
        (("n2", "127.0.0.1", 1.0, False), ""),
        (("n2", "localhost", 1.0, False), "IP address mismatch"),
        (("n2", "127.0.0.1", -1.0, False), "certificate has expired"),
        (("n9", "127.0.0.1", 1.0, False), "is not allowed"),
        (("n2", "127.0.0.1", 1.0, True), "unable to get local issuer"),
    ],
    ids=["good", "another host", "over", "another name", "another authority"],
)
async def test_member_sends_nothing_to_a_server_with_a_bad_certificate(
    authority: Authority, tmp_path: Path, theirs: tuple[str, str, float, bool], reason: str
) -> None:
    name, host, days, is_strange = theirs
    issuer = Authority(tmp_path) if is_strange else authority
    files = issuer.issue(name, host, days=days, file="theirs")._replace(authorities=authority.path)
    one = Member(1, timing=PATIENT, tls=with_(authority.issue("n1", "127.0.0.1"), "n1", "n2"))
    two = Member(2, timing=PATIENT, tls=with_(files))
    await introduce(one, two)
    if reason:
        await one.until(lambda: bool(one.traced(PeerDown)))
        assert reason in one.traced(PeerDown)[0].reason
        with pytest.raises(PeerUnavailable):
            await one.transport.call(2, b"secret", TIMEOUT_SECONDS)
        assert two.rpcs == []
    else:
        await one.connected(2)
    await end(one, two)


async def test_bad_certificate_of_a_peer_that_was_down_is_logged_once(authority: Authority) -> None:
    one = Member(1, timing=PATIENT, tls=with_(authority.issue("n1", "127.0.0.1")))
    two = Member(2, timing=PATIENT, tls=with_(authority.issue("n2", "localhost", file="late")))
    url = f"https://127.0.0.1:{free_ports(1)[0]}"
    await one.start(HTTPS)
    one.transport.set_peers({2: [url]})
    await one.until(lambda: bool(one.traced(PeerDown)))
    await two.start([url])
    for _ in range(4):  # the next failed attempt reports each lost message
        one.reports.clear()
        one.transport.send([heartbeat(1, 2)])
        await one.until(lambda: bool(one.reports))
    await end(one, two)
    assert ["IP address mismatch" in down.reason for down in one.traced(PeerDown)] == [False, True]


async def test_member_with_a_revoked_certificate_is_cut_off(tmp_path: Path) -> None:
    """It is refused in both directions, and the other members stay connected."""
    authority = Authority(tmp_path)
    lost, good = (authority.issue(name, "127.0.0.1") for name in ("n2", "n3"))
    own = authority.issue("n1", "127.0.0.1")._replace(revoked=authority.revoke(lost))
    one, two, three = (
        Member(n, timing=PATIENT, tls=with_(files)) for n, files in enumerate((own, lost, good), 1)
    )
    await introduce(one, two, three)
    await one.connected(3)
    await three.connected(1)
    await one.until(lambda: bool(one.traced(PeerDown) and one.traced(PeerRefused)))
    assert "certificate revoked" in one.traced(PeerDown)[0].reason
    assert "certificate revoked" in one.traced(PeerRefused)[0].reason
    with pytest.raises(PeerUnavailable):
        await two.transport.call(1, b"vote for me", TIMEOUT_SECONDS)
    assert one.rpcs == []
    await end(one, two, three)


async def test_unfinished_tls_handshakes_are_limited_and_time_out(authority: Authority) -> None:
    quick = QUICK._replace(connect=0.5)
    member = Member(1, timing=quick, tls=with_(authority.issue("n1", "127.0.0.1")))
    await member.start(HTTPS)
    address = urlsplit(member.urls[0])
    opened = [
        await asyncio.open_connection(address.hostname, address.port) for _ in range(connection_limit() + 1)
    ]
    async with asyncio.timeout(TIMEOUT_SECONDS):
        with suppress(ConnectionResetError):
            assert await opened[0][0].read() == b"", "the oldest is closed at the limit"
        with suppress(ConnectionResetError):
            assert await opened[-1][0].read() == b"", "the others time out"
    for _, writer in opened:
        writer.close()
    await end(member)


async def test_unfinished_tls_handshakes_do_not_lock_out_a_member(authority: Authority) -> None:
    """Otherwise a restarted member cannot reach the others, and the cluster may have no leader."""
    patient = PATIENT._replace(connect=2 * TIMEOUT_SECONDS)
    one, two = (
        Member(number, timing=patient, tls=with_(authority.issue(f"n{number}", "127.0.0.1")))
        for number in (1, 2)
    )
    await one.start(HTTPS)
    address = urlsplit(one.urls[0])
    opened = [
        await asyncio.open_connection(address.hostname, address.port) for _ in range(connection_limit())
    ]
    await two.start(HTTPS)
    two.transport.set_peers({1: one.urls})
    await two.connected(1)
    two.transport.send([heartbeat(2, 1)])
    await one.until(lambda: bool(one.messages))
    for _, writer in opened:
        writer.close()
    await end(one, two)
