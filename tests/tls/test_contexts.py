"""Reading of certificate files, and errors that name an unusable file."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from raftkv.errors import ConfigError
from raftkv.platform.generated import RECORD_FILE
from raftkv.server.config import Config
from raftkv.tls import generate, suites
from raftkv.tls.contexts import Files, client_context, expiry_warning, server_context
from raftkv.tls.x509 import common_name, matches_host, not_after
from tests.authority import Authority


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Files:
    return Authority(tmp_path_factory.mktemp("tls")).issue("server", "127.0.0.1")


def locked(path: Path) -> None:
    path.write_text(
        f"-----BEGIN ENCRYPTED PRIVATE KEY-----\n{'A' * 64}\n-----END ENCRYPTED PRIVATE KEY-----\n"
    )


def replaced_by_a_directory(path: Path) -> None:
    path.unlink()
    path.mkdir()


@pytest.mark.parametrize(
    ("file", "damage", "text"),
    [
        ("certificate", Path.unlink, "--cert-file {}: No such file or directory; 'raftkv certs' generates"),
        ("key", Path.unlink, "--key-file {}: No such file or directory"),
        ("authorities", Path.unlink, "--trusted-ca-file {}: No such file or directory"),
        (
            "certificate",
            lambda path: path.write_text("?"),
            "--cert-file {}: the file contains no PEM certificate",
        ),
        ("key", lambda path: path.write_text("?"), "--key-file {}: the file contains no PEM private key"),
        (
            "authorities",
            lambda path: path.write_text("?"),
            "--trusted-ca-file {}: the file contains no PEM certificate",
        ),
        ("key", replaced_by_a_directory, "--key-file {}: Is a directory"),
        ("key", locked, "--key-file {}: "),
    ],
)
def test_error_names_the_unusable_file(
    tmp_path: Path, files: Files, file: str, damage: Callable[[Path], object], text: str
) -> None:
    copies = [tmp_path / Path(path).name for path in files[:3]]
    for path, copy in zip(files[:3], copies, strict=True):
        copy.write_bytes(Path(path).read_bytes())
    own = Files(*map(str, copies))
    server_context(own)
    damage(Path(getattr(own, file)))
    with pytest.raises(ConfigError) as failure:
        server_context(own)
    assert text.format(getattr(own, file)) in str(failure.value)


def test_mismatched_or_missing_key_is_reported(tmp_path: Path, files: Files) -> None:
    other = Authority(tmp_path).issue("other")
    with pytest.raises(ConfigError, match="the key does not match the certificate"):
        server_context(files._replace(key=other.key))
    with pytest.raises(ConfigError, match="--cert-file and --key-file must be given together"):
        client_context(files._replace(key=""))


def test_unusable_revocation_list_is_reported(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    files = authority.issue("server")
    server_context(files._replace(revoked=authority.revoke()))
    with pytest.raises(
        ConfigError, match=r"--client-crl-file .*ca\.pem: the file contains no PEM revocation list"
    ):
        server_context(files._replace(revoked=files.authorities))
    both = tmp_path / "both.pem"
    both.write_text(Path(files.authorities).read_text() + Path(authority.revoke()).read_text())
    with pytest.raises(ConfigError, match="also contains a certificate, which would become trusted"):
        server_context(files._replace(revoked=str(both)))


def test_expiry_of_a_revocation_list_is_detected(tmp_path: Path) -> None:
    now = datetime.now(UTC)
    path = Authority(tmp_path).revoke(days=2)
    assert expiry_warning(path, now) == ""
    assert "this revocation list expired on" in expiry_warning(path, now + timedelta(days=3))


def test_openssl_supports_every_selectable_suite() -> None:
    for name, theirs in suites.TLS_1_2.items():
        context = server_context(Files())
        suites.choose(context, [name])
        assert theirs in {cipher["name"] for cipher in context.get_ciphers()}


@pytest.mark.parametrize("days", [-1, 1, 365 * 40], ids=["over", "good", "after 2049"])
def test_expiry_of_a_certificate_is_detected(tmp_path: Path, days: int) -> None:
    now = datetime.now(UTC)
    path = Authority(tmp_path).issue("it", days=days).certificate
    assert abs(not_after(Path(path).read_text()) - now - timedelta(days=days)) < timedelta(minutes=5)
    assert ("this certificate expired on" in expiry_warning(path, now)) == (days < 0)


def test_common_name_and_host_matching() -> None:
    told = {
        "subject": ((("organizationName", "o"),), (("commonName", "one"), ("commonName", "two"))),
        "subjectAltName": (("DNS", "*.Example.com"), ("IP Address", "0:0:0:0:0:0:0:1"), ("DNS", "a.b")),
    }
    assert common_name(told) == "two"
    assert [host for host in ("x.example.com", "example.com", "y.x.example.com", "::1", "A.B.", "127.0.0.1")
            if matches_host(told, host)] == ["x.example.com", "::1", "A.B."]  # fmt: skip
    assert common_name({}) == ""


def test_self_signed_certificate_is_kept_while_it_is_valid(tmp_path: Path) -> None:
    directory = tmp_path / "data" / "fixtures" / "peer"
    made = generate.self_signed(directory, ["127.0.0.1"], 1)
    first = Path(made[0]).read_text()
    assert generate.self_signed(directory, ["127.0.0.1"], 1) == made
    assert Path(made[0]).read_text() == first
    generate.self_signed(directory, ["127.0.0.1", "localhost"], 1)
    assert Path(made[0]).read_text() != first, "it must cover an additional host"
    assert [path.stat().st_mode & 0o777 for path in (tmp_path / "data", directory, Path(made[1]))] == [
        0o700,
        0o700,
        0o600,
    ]
    server_context(Files(*made))


def test_self_signed_certificate_without_a_record_is_used_but_never_replaced(tmp_path):
    first = generate.self_signed(tmp_path, ["127.0.0.1"], 1)
    (tmp_path / RECORD_FILE).unlink()  # as in a data directory of 0.11.0
    before = [Path(path).read_text() for path in first]
    assert generate.self_signed(tmp_path, ["127.0.0.1"], 1) == first
    second = generate.self_signed(tmp_path, ["localhost"], 1)
    assert second != first and generate.self_signed(tmp_path, ["n1.lab"], 1) == second
    assert [Path(path).read_text() for path in first] == before
    server_context(Files(*second))


CERTIFICATE = {"cert_file": "c", "key_file": "k"}
PEER = {"peer_cert_file": "c", "peer_key_file": "k"}


@pytest.mark.parametrize(
    ("flags", "text"),
    [
        ({"cert_file": "c"}, "--cert-file and --key-file must be given together"),
        ({"peer_key_file": "c"}, "--peer-cert-file and --peer-key-file must be given together"),
        ({"client_cert_auth": "true"}, "--client-cert-auth needs --cert-file and --key-file"),
        ({"peer_client_cert_auth": "true"}, "--peer-client-cert-auth needs --peer-cert-file"),
        (
            {"client_cert_auth": "true", **CERTIFICATE},
            "http://localhost:2379 cannot present a certificate",
        ),
        ({"peer_client_cert_auth": "true", **PEER}, "http://localhost:2380 cannot present a certificate"),
        ({"peer_cert_allowed_cn": "n1", **PEER}, "--peer-cert-allowed-cn needs --peer-trusted-ca-file"),
        ({"client_cert_allowed_cn": "a", "client_cert_allowed_hostname": "b"}, "cannot be used together"),
        ({"client_crl_file": "c", **CERTIFICATE}, "--client-crl-file needs --trusted-ca-file"),
        ({"peer_crl_file": "c"}, "--peer-crl-file needs --peer-cert-file and --peer-key-file"),
        (
            {"cipher_suites": "TLS_AES_128_GCM_SHA256,RC4"},
            "--cipher-suites 'RC4' is unknown; choose from TLS_ECDHE_",
        ),
        ({"listen_peer_urls": "https://localhost:2380"}, "https needs --peer-cert-file and --peer-key-file"),
        ({"listen_metrics_urls": "https://localhost:2381"}, "https needs --cert-file and --key-file"),
    ],
)
def test_flags_that_only_appear_to_restrict_access_are_rejected(flags: dict[str, str], text: str) -> None:
    with pytest.raises(ConfigError) as failure:
        Config.from_flags(flags)
    assert text in str(failure.value)


@pytest.mark.parametrize("exists", [False, True])
def test_a_missing_or_empty_crl_file_names_a_command_that_generates_one(tmp_path, exists) -> None:
    revoked = tmp_path / "revoked.pem"
    if exists:
        revoked.touch()
    files = Authority(tmp_path).issue("server")._replace(revoked=str(revoked))
    with pytest.raises(ConfigError, match=r"--client-crl-file .*'openssl ca -gencrl'"):
        server_context(files)
