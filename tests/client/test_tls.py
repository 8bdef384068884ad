"""The clients over https: certificates, and the errors for unusable ones."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from raftkv.client import Client, OutcomeUnknown, SyncClient, Tls, Unreachable, WrongAnswer
from raftkv.errors import ConfigError
from raftkv.server import api
from raftkv.tls.contexts import server_context
from tests.authority import Authority
from tests.server.service.fake_node import FakeNode

Put = Callable[[str, Tls | None], Awaitable[object]]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture
async def url(authority: Authority) -> AsyncIterator[str]:
    """A member that requires client certificates."""
    node = FakeNode()
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    context = server_context(authority.issue("server", "127.0.0.1"))
    await clients.start(["https://127.0.0.1:0"], tls=lambda: context)
    yield f"https://127.0.0.1:{clients.addresses[0][1]}"
    await clients.stop()
    assert node.machine.store.revision in (1, 3), "rejected clients wrote nothing"


async def put(url: str, tls: Tls | None) -> object:
    async with Client([url], tls=tls, timeout=20.0) as client:
        await client.cluster.status(url)  # one attempt, whereas a put retries until its timeout
        return await client.put("k", "v")


async def put_without_asyncio(url: str, tls: Tls | None) -> object:
    return await asyncio.to_thread(lambda: SyncClient([url], tls=tls).put(b"k", b"v"))


def client_tls(authority: Authority, name: str, days: float = 1.0) -> Tls:
    files = authority.issue(name, days=days)
    return Tls(authority.path, files.certificate, files.key)


async def test_valid_client_certificate_is_accepted(url: str, authority: Authority) -> None:
    await put(url, client_tls(authority, "alice"))
    await put_without_asyncio(
        url.removeprefix("https://"), client_tls(authority, "alice")._replace(cacert="", trusts_all=True)
    )


@pytest.mark.parametrize("put", [put, put_without_asyncio])
async def test_failed_handshake_means_that_the_write_was_not_sent(
    url: str, authority: Authority, tmp_path: Path, put: Put
) -> None:
    stranger = client_tls(Authority(tmp_path), "alice")
    for tls, reason in (
        (None, "its certificate is not trusted: unable to get local issuer certificate"),
        (Tls(authority.path), "it requires a client certificate: use --cert and --key"),
        (
            stranger._replace(cacert=authority.path),
            "it does not trust the CA that signed the client certificate",
        ),
    ):
        with pytest.raises(Unreachable) as failure:
            await put(url, tls)
        assert reason in str(failure.value)
    with pytest.raises(WrongAnswer, match="400"):
        await put(url.replace("https", "http"), None)


async def put_after_a_refusal(url: str, tls: Tls) -> None:
    try:
        raise ssl.SSLCertVerificationError(1, "of another member")
    except ssl.SSLError:
        async with Client([url], tls=tls) as client:
            await client.put("k", "v")


def put_after_a_refusal_without_asyncio(url: str, tls: Tls) -> None:
    try:
        raise ssl.SSLCertVerificationError(1, "of another member")
    except ssl.SSLError:
        SyncClient([url], tls=tls).put(b"k", b"v")


async def test_write_inside_a_handler_for_a_tls_error_is_not_resent(authority: Authority) -> None:
    """The error's ``__context__`` is a handshake failure, which must not be taken for its cause."""
    sent: list[bytes] = []

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        sent.append(await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    context = server_context(authority.issue("server", "127.0.0.1")._replace(authorities=""))
    async with await asyncio.start_server(hang_up, "127.0.0.1", 0, ssl=context) as server:
        url, tls = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}", Tls(authority.path)
        with pytest.raises(OutcomeUnknown):
            await put_after_a_refusal(url, tls)
        with pytest.raises(OutcomeUnknown):
            await asyncio.to_thread(put_after_a_refusal_without_asyncio, url, tls)
    assert len(sent) == 2


@pytest.mark.parametrize("put", [put, put_without_asyncio])
async def test_unusable_files_are_reported_before_anything_is_sent(authority: Authority, put: Put) -> None:
    for tls, reason in (
        (Tls("none.pem"), f"--cacert {Path('none.pem').absolute()}: No such file or directory"),
        (Tls(cert=authority.path), "--cert and --key must be given together"),
        (client_tls(authority, "late", days=-1), "late.pem: this certificate expired on"),
    ):
        with pytest.raises(ConfigError) as failure:
            await put("https://127.0.0.1:1", tls)
        assert reason in str(failure.value)
