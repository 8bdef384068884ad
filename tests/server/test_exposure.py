"""Flags that ask for a protection which does not hold get a warning that names them. Others get none."""

import pytest

from raftkv.server.config import Config
from raftkv.server.exposure import open_ports, unsafe_flags
from raftkv.trace import OpenToAll

CLIENT_FILES = "cert_file=c key_file=k"
PEER_FILES = "peer_cert_file=c peer_key_file=k"
CLIENT_HTTPS = f"{CLIENT_FILES} listen_client_urls=https://127.0.0.1:1"
PEER_HTTPS = f"{PEER_FILES} listen_peer_urls=https://127.0.0.1:2"


def config_of(line):
    return Config.from_flags(dict(word.split("=", 1) for word in line.split()))


def warnings_of(line):
    return [warning.reason for warning in unsafe_flags(config_of(line))]


@pytest.mark.parametrize(
    ("line", "flag"),
    [
        (f"{PEER_FILES} peer_trusted_ca_file=a", "--peer-trusted-ca-file"),
        (f"{PEER_HTTPS},http://127.0.0.1:3 peer_trusted_ca_file=a", "--peer-trusted-ca-file"),
        ("peer_trusted_ca_file=a", "--peer-trusted-ca-file"),
        (f"{CLIENT_FILES} trusted_ca_file=a", "--trusted-ca-file"),
        (f"{CLIENT_HTTPS} listen_client_http_urls=http://127.0.0.1:3 trusted_ca_file=a", "--trusted-ca-file"),
        ("trusted_ca_file=a", "--trusted-ca-file"),
        (CLIENT_FILES, "--cert-file"),
        (f"{CLIENT_HTTPS} host_whitelist=a.example", "--host-whitelist"),
        (PEER_FILES, "--peer-cert-file"),
        ("auto_tls=true", "--auto-tls"),
        (
            "peer_auto_tls=true listen_peer_urls=https://127.0.0.1:2 peer_trusted_ca_file=a",
            "--peer-trusted-ca-file",
        ),
        ("peer_auto_tls=true", "--peer-auto-tls"),
        (f"{CLIENT_HTTPS} client_cert_auth=true trusted_ca_file=", "--client-cert-auth"),
        (f"{PEER_HTTPS} peer_client_cert_auth=true", "--peer-client-cert-auth"),
        ("auth_token=jwt,sign-method=RS256,pub-key=k auth_token_ttl=30", "--auth-token-ttl"),
    ],
)
def test_a_protection_that_does_not_hold_is_named(line, flag):
    (warning,) = warnings_of(line)
    assert flag in warning


@pytest.mark.parametrize(
    "line",
    [
        "",
        "cert_file= key_file= trusted_ca_file= client_crl_file= peer_trusted_ca_file= tls_max_version=",
        f"{CLIENT_HTTPS} {PEER_HTTPS}",
        f"{CLIENT_HTTPS},http://127.0.0.1:3",
        f"{CLIENT_FILES} listen_metrics_urls=https://127.0.0.1:3",
        f"{CLIENT_HTTPS} trusted_ca_file=a client_cert_auth=true listen_metrics_urls=http://127.0.0.1:3",
        f"{PEER_HTTPS} peer_trusted_ca_file=a peer_client_cert_auth=true",
        "auto_tls=true listen_client_urls=https://127.0.0.1:1",
        "auth_token=jwt,sign-method=RS256,pub-key=k,ttl=1h auth_token_ttl=300",
        "auth_token=jwt,sign-method=RS256,pub-key=k,ttl=30s auth_token_ttl=30",
    ],
)
def test_ordinary_flags_get_no_warning(line):
    assert warnings_of(line) == []


@pytest.mark.parametrize(
    ("secret", "is_blank"),
    [(b"\n", True), (b" \r\n", True), ("\r\n".encode("utf-16"), True), (b"s\n", False)],
)
def test_a_blank_secret_is_named(tmp_path, secret, is_blank):
    (tmp_path / "key").write_bytes(secret)
    config = Config(auth_token=f"jwt,sign-method=HS256,priv-key={tmp_path / 'key'}")
    assert ["--auth-token" in warning.reason for warning in unsafe_flags(config)] == [True] * is_blank


def test_a_peer_ca_protects_only_the_https_urls():
    config = config_of(
        f"{PEER_FILES} peer_trusted_ca_file=a listen_peer_urls=https://0.0.0.0:2,http://0.0.0.0:3"
    )
    assert list(open_ports(config, is_auth_enabled=False)) == [OpenToAll("http://0.0.0.0:3", "members")]
