"""Forms of keys and certificates that etcd takes: DER revocation lists, and separate certificates."""

import ssl
from contextlib import suppress
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import load_pem_x509_certificate, load_pem_x509_crl

from raftkv.errors import ConfigError
from raftkv.server.auth.jwt import JwtTokens, parse_token_options
from raftkv.server.config import Config
from raftkv.tls.contexts import expiry_warning, server_context, utc_now
from raftkv.tls.x509 import common_name
from tests.authority import Authority


def handshake(client_context, server_context):
    """Run a handshake in memory, and return the server's end."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_hostname="localhost")
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    for end in (client, server) * 4:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return server


def test_a_revocation_list_in_der(tmp_path):
    authority = Authority(tmp_path)
    server, good, bad = (authority.issue(name, "localhost") for name in ("server", "good", "bad"))
    der = tmp_path / "revoked.der"
    der.write_bytes(load_pem_x509_crl(Path(authority.revoke(bad)).read_bytes()).public_bytes(Encoding.DER))
    context = server_context(server._replace(revoked=str(der)))
    assert common_name(handshake(authority.calling(good), context).getpeercert()) == "good"
    with pytest.raises(ssl.SSLError, match="revoked"):
        handshake(authority.calling(bad), context)
    assert "revocation list expired" in expiry_warning(str(der), utc_now().replace(year=2100, day=1))

    der.write_bytes(load_pem_x509_certificate(Path(good.certificate).read_bytes()).public_bytes(Encoding.DER))
    with pytest.raises(ConfigError, match="contains no PEM revocation list"):
        server_context(server._replace(revoked=str(der)))


def test_peers_are_called_with_the_client_certificate_and_within_the_versions(tmp_path):
    authority = Authority(tmp_path)
    called, calling = authority.issue("called", "localhost"), authority.issue("calling")
    side = Config(
        peer_cert_file=called.certificate,
        peer_key_file=called.key,
        peer_client_cert_file=calling.certificate,
        peer_client_key_file=calling.key,
        peer_trusted_ca_file=authority.path,
        tls_max_version="TLS1.2",
    ).peer_side
    contexts = side.both()
    server = handshake(contexts.client, contexts.server)
    assert (common_name(server.getpeercert()), server.version()) == ("calling", "TLSv1.2")
    assert calling.certificate in side.paths()  # so a renewed one is reloaded


async def test_the_public_key_for_tokens_may_be_a_certificate(tmp_path):
    files = Authority(tmp_path).issue("signer")
    signer, verifier = (
        JwtTokens(parse_token_options(f"jwt,sign-method=ES256,{keys}"), lambda: 0.0)
        for keys in (f"pub-key={files.certificate},priv-key={files.key}", f"pub-key={files.certificate}")
    )
    assert verifier.principal_of(await signer.make("alice", 3, None), 3) == ("alice", 3)
