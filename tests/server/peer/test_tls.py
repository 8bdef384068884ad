"""Members at https: they know each other by certificates, and strangers get nothing."""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from raftkv.errors import ConfigError, PeerUnavailable
from raftkv.server.peer.bootstrap import started_before
from raftkv.server.peer.listener import MAX_CONNECTIONS
from raftkv.tls.config import TlsConfig, TlsContexts
from raftkv.tls.contexts import Allowed, Files
from raftkv.trace import PeerDown, PeerRefused
from tests.authority import Authority
from tests.server.peer.members import GIVE_UP_S, PATIENT, QUICK, Member, heartbeat
from tests.server.peer.test_peer_port import frames, request

HTTPS = ("https://127.0.0.1:0",)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"))


def side(files: Files, *names: str) -> TlsConfig:
    return TlsConfig("peer-", files, client_cert_auth=True, allowed=Allowed(names), auto=False)


def with_(files: Files, *names: str) -> Callable[[], TlsContexts]:
    both = side(files, *names).both()
    return lambda: both


async def introduce(*members: Member) -> None:
    for member in members:
        await member.start(HTTPS)
    for member in members:
        member.transport.set_peers({one.member_id: one.urls for one in members if one is not member})


async def end(*members: Member) -> None:
    """End members, once nobody calls anybody any more.

    A port that closes forgets to close what it has accepted in the same moment (CPython's issue 109564).
    """
    for member in members:
        member.transport.set_peers({})
    for _ in range(5):  # turns of the event loop until what was accepted is somebody's
        await asyncio.sleep(0)
    for member in members:
        await member.transport.close()


async def test_members_send_ask_and_fetch_over_tls(authority: Authority) -> None:
    one, two = (
        Member(n, timing=PATIENT, tls=with_(authority.issue(f"n{n}", "127.0.0.1"), "n1", "n2"))
        for n in (1, 2)
    )
    one.snapshots[20, 3] = b"snapshot"
    await introduce(one, two)
    await one.connected(2)
    await two.connected(1)
    one.transport.send([heartbeat(1, 2)])
    await two.until(lambda: bool(two.messages))
    assert two.messages == [heartbeat(1, 2)]
    assert (await two.transport.fetch_snapshot(1, 20, 3, 0)).data == b"snapshot"
    assert await one.transport.call(2, b"q", GIVE_UP_S) == b"answer to q"
    assert await started_before(1, {1: one.urls}, with_(authority.issue("n2", "127.0.0.1")))
    await end(one, two)


async def test_who_is_kept_from_asking_by_certificates_does_not_begin_anew(
    authority: Authority, tmp_path: Path
) -> None:
    """It had started with nothing, and voted once more as soon as its certificate was renewed."""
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
    assert not await started_before(2, {1: one.urls}, with_(stranger)), "nobody is there"


async def test_a_stranger_gets_nothing_and_does_no_harm(authority: Authority, tmp_path: Path) -> None:
    """It knows the cluster's id and both members', which is all that is needed without TLS."""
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
        "of another authority": authority.calling(other),
        "whose certificate is over": authority.calling(authority.issue("n2", days=-1, file="late")),
        "with a client's certificate": authority.calling(authority.issue("alice")),
    }
    for name, context in strangers.items():
        for words in (
            request() + frames(heartbeat(2, 1)),
            request(method="GET", path="/raftkv/peer/snapshot/v1/14-3?offset=0"),
            request(method="GET", path="/members"),
            b"\0" * 1000,
        ):
            assert await said_to(address.hostname, address.port, context, words) in (b"", None), name
    assert await said_to(address.hostname, address.port, authority.calling(authority.issue("n2")), request())
    assert member.messages == member.asked == loose_ends == []
    refused = [event.reason for event in member.traced(PeerRefused)]
    assert any("did not return a certificate" in reason for reason in refused), refused
    assert any("'alice' is not allowed" in reason for reason in refused), refused
    await end(member)


async def said_to(
    host: str | None, port: int | None, tls: ssl.SSLContext | None, words: bytes
) -> bytes | None:
    """Say something and return what comes back, None when there was no connection."""
    try:
        reader, writer = await asyncio.open_connection(host, port, ssl=tls)
    except OSError:
        return None
    try:
        writer.write(words)
        async with asyncio.timeout(GIVE_UP_S):
            heard = await reader.read(1000)
        return heard if tls is not None else b""  # without TLS it is an alert, or nothing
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
async def test_a_member_says_nothing_to_who_is_not_a_peer(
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
            await one.transport.call(2, b"secret", GIVE_UP_S)
        assert two.questions == []
    else:
        await one.connected(2)
    await end(one, two)


async def test_a_member_whose_certificate_was_revoked_is_left_alone(tmp_path: Path) -> None:
    """It may neither call nor be called; the others go on."""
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
        await two.transport.call(1, b"vote for me", GIVE_UP_S)
    assert one.questions == []
    await end(one, two, three)


async def test_who_never_shakes_hands_is_counted_and_left(authority: Authority) -> None:
    quick = QUICK._replace(connect=0.5)
    member = Member(1, timing=quick, tls=with_(authority.issue("n1", "127.0.0.1")))
    await member.start(HTTPS)
    address = urlsplit(member.urls[0])
    opened = [
        await asyncio.open_connection(address.hostname, address.port) for _ in range(MAX_CONNECTIONS + 1)
    ]
    async with asyncio.timeout(GIVE_UP_S):
        with suppress(ConnectionResetError):
            assert await opened[0][0].read() == b"", "one too many"
        with suppress(ConnectionResetError):
            assert await opened[-1][0].read() == b"", "its time is over"
    for _, writer in opened:
        writer.close()
    await end(member)


async def test_who_never_shakes_hands_keeps_no_member_out(authority: Authority) -> None:
    """A member that was started again could not tell the others anything, and there was no leader."""
    patient = PATIENT._replace(connect=2 * GIVE_UP_S)
    one, two = (
        Member(number, timing=patient, tls=with_(authority.issue(f"n{number}", "127.0.0.1")))
        for number in (1, 2)
    )
    await one.start(HTTPS)
    address = urlsplit(one.urls[0])
    opened = [await asyncio.open_connection(address.hostname, address.port) for _ in range(MAX_CONNECTIONS)]
    await two.start(HTTPS)
    two.transport.set_peers({1: one.urls})
    await two.connected(1)
    two.transport.send([heartbeat(2, 1)])
    await one.until(lambda: bool(one.messages))
    for _, writer in opened:
        writer.close()
    await end(one, two)
