"""``raftkv certs`` generates all certificates for a lab, with keys that only the owner can read."""

import re
import shlex
import ssl
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
import trustme
lazy from cryptography.hazmat.primitives import serialization

from raftkv.cli.main import main
from raftkv.errors import ConfigError
from raftkv.lab.cluster import LocalCluster, free_ports, layout
from raftkv.platform.generated import RECORD_FILE
from raftkv.tls.contexts import Files, client_context, server_context, utc_now
from raftkv.tls.x509 import common_name, matches_host
from tests import libraries
from tests.tls.handshake import handshake
from tests.tls.openssl import KEYS, make_authority
lazy from raftkv.lab.cluster.certs import remove as remove_generated
lazy from raftkv.tls.generate import load_key

libraries.require("cryptography")


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


def content(directory: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in directory.iterdir() if path.name != RECORD_FILE}


def files(directory: Path, name: str, authority: str) -> Files:
    return Files(f"{directory}/{name}.pem", f"{directory}/{name}-key.pem", f"{directory}/{authority}.pem")


def test_one_command_generates_all_member_and_client_certificates(tmp_path: Path) -> None:
    directory = tmp_path / "certs"
    assert main(["certs", str(directory), "--host", "n1.lab,10.0.0.1", "--client", "alice"]) == 0
    assert mode(directory) == 0o700
    assert {mode(path) for path in directory.glob("*-key.pem")} == {0o600}
    server = server_context(files(directory, "server", "ca"))
    client = client_context(files(directory, "alice", "ca"))
    for host in ("localhost", "127.0.0.1", "::1", "n1.lab", "10.0.0.1"):
        seen, shown = handshake(server, client, host)
        assert matches_host(seen, host)  # type: ignore[arg-type]
        assert common_name(shown) == "alice"  # type: ignore[arg-type]
    peers = files(directory, "peer", "peer-ca")
    handshake(server_context(peers), client_context(peers), "n1.lab")


def test_client_certificate_cannot_impersonate_a_member(tmp_path: Path) -> None:
    main(["certs", str(tmp_path)])
    peers = server_context(files(tmp_path, "peer", "peer-ca"))
    client = client_context(files(tmp_path, "root", "peer-ca"))
    with pytest.raises(ssl.SSLError, match=r"certificate verify failed|unknown ca"):
        handshake(peers, client, "localhost")


def test_second_run_generates_only_what_is_missing_and_keeps_keys(tmp_path: Path) -> None:
    main(["certs", str(tmp_path)])
    first = content(tmp_path)
    main(["certs", str(tmp_path), "--client", "bob"])
    assert {name: text for name, text in content(tmp_path).items() if not name.startswith("bob")} == first
    main(["certs", str(tmp_path), "--host", "n9.lab"])
    now = content(tmp_path)
    assert {name for name in first if now[name] != first[name]} == {"server.pem", "peer.pem"}
    main(["certs", str(tmp_path), "--renew"])
    changed = {name for name in first if content(tmp_path)[name] != now[name]}
    assert changed == {"server.pem", "peer.pem", "root.pem"}
    assert "n9.lab" in str(handshake(*both(tmp_path), "n9.lab")[0])


def both(directory: Path) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    return server_context(files(directory, "server", "ca")), client_context(files(directory, "root", "ca"))


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--client", "../x"], "use letters, digits"),
        (["--client", "ca"], "the names of the other files"),
        (["--host", "http://n1:2379"], "use a host name or an IP address, without a port"),
    ],
)
def test_invalid_names_are_rejected(
    tmp_path: Path, words: list[str], text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["certs", str(tmp_path / "c"), *words]) == 2
    assert text in capsys.readouterr().err
    assert not (tmp_path / "c").exists()


def test_missing_cryptography_package_gives_install_advice(tmp_path: Path) -> None:
    code = "import sys; sys.modules['cryptography'] = None; from raftkv.cli.main import main; exit(main())"
    command = [sys.executable, "-c", code, "certs", tmp_path / "c"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "pip install 'raftkv[certs]'" in done.stderr


# ---------------------------------------------------------------- files that are away

CA_KEYS = ["ca-key.pem", "peer-ca-key.pem"]


def remove(directory, *names):
    for name in names:
        (directory / name).unlink()


@pytest.fixture
def certs(tmp_path, capsys):
    """Run ``certs`` in a directory that has the clients alice and root, and return its stderr."""

    def run(*words, code=0):
        assert main(["certs", str(tmp_path), *words]) == code
        return capsys.readouterr().err

    assert run("--client", "alice", "--client", "root") == ""
    return run


@pytest.mark.parametrize(
    ("words", "away", "needed"),
    [
        (["--client", "bob"], CA_KEYS, ["ca-key.pem"]),
        (["--host", "n4.lab"], CA_KEYS, CA_KEYS),
        (["--renew"], CA_KEYS, CA_KEYS),
        (["--renew"], ["peer-ca-key.pem"], ["peer-ca-key.pem"]),
    ],
)
def test_nothing_is_written_until_the_named_keys_are_back(certs, tmp_path, words, away, needed):
    first = content(tmp_path)
    remove(tmp_path, *away)
    before = content(tmp_path)
    assert certs() == ""
    assert re.findall(r"[\w-]+-key\.pem", certs(*words, code=2)) == needed
    assert content(tmp_path) == before
    for name in needed:
        (tmp_path / name).write_text(first[name])
    certs(*words)
    assert all(content(tmp_path)[name] == first[name] for name in ("ca.pem", "peer-ca.pem"))


def test_refusal_says_why_each_certificate_is_due(certs, tmp_path):
    remove(tmp_path, *CA_KEYS, "server-key.pem")
    message = certs("--host", "n4.lab", code=2)
    assert "server.pem (its server-key.pem is missing), peer.pem (it lacks the host n4.lab)" in message


def test_ca_with_only_its_key_is_completed(certs, tmp_path):
    remove(tmp_path, "ca.pem")
    key = tmp_path / "ca-key.pem"
    key.symlink_to(key.rename(tmp_path / "stored"))
    before = content(tmp_path)
    assert certs() == ""
    assert key.is_symlink()
    assert before.items() < content(tmp_path).items()
    handshake(*both(tmp_path), "localhost")


@pytest.mark.parametrize("away", [[], ["ca-key.pem"]], ids=["with its key", "without its key"])
def test_ca_that_is_a_dangling_link_is_not_replaced(certs, tmp_path, away):
    remove(tmp_path, "ca.pem", *away)
    before = content(tmp_path)
    link = tmp_path / "ca.pem"
    link.symlink_to(tmp_path / "unmounted" / "ca.pem")
    certs("--client", "bob", code=2)
    assert link.is_symlink()
    link.unlink()
    assert content(tmp_path) == before


def test_wrong_or_unreadable_ca_key_is_kept(certs, tmp_path):
    (tmp_path / "peer-ca-key.pem").replace(tmp_path / "ca-key.pem")
    assert "is not the key of" in certs("--client", "bob", code=2)
    remove(tmp_path, "ca.pem")
    (tmp_path / "ca-key.pem").write_text("my notes")
    before = content(tmp_path)
    assert "ca-key.pem is not an EC, RSA or EdDSA key" in certs(code=2)
    assert content(tmp_path) == before


def test_the_key_of_a_client_without_a_certificate_is_neither_reused_nor_replaced(certs, tmp_path):
    remove(tmp_path, "alice.pem")
    before = content(tmp_path)
    assert "move alice-key.pem out of" in certs("--client", "alice", code=2)
    assert content(tmp_path) == before


def test_a_member_without_a_certificate_keeps_its_key(certs, tmp_path):
    remove(tmp_path, "server.pem")
    before = content(tmp_path)
    certs()
    assert before.items() < content(tmp_path).items()
    handshake(*both(tmp_path), "localhost")


def test_another_tools_ca_signs_and_renews_but_its_certificates_stay(certs, tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    authority.private_key_pem.write_to_path(tmp_path / "ca-key.pem")
    for _ in range(2):
        certs("--renew", "--client", "alice", "--client", "root")
    own = authority.issue_cert("localhost", common_name="raftkv")
    own.cert_chain_pems[0].write_to_path(tmp_path / "server.pem")
    own.private_key_pem.write_to_path(tmp_path / "server-key.pem")
    before = content(tmp_path)
    for words in (["--renew"], ["--host", "n4.lab"]):
        assert "move server.pem out of" in certs(*words, code=2)
        assert content(tmp_path) == before
    certs("--client", "bob")  # although the user's certificate is not valid for 127.0.0.1
    assert before.items() < content(tmp_path).items()


@pytest.mark.extra
@pytest.mark.parametrize("kind", KEYS)
@pytest.mark.parametrize("extensions", [[], ["subjectKeyIdentifier=01020304"]], ids=["", "own key ID"])
def test_a_ca_from_openssl_signs_with_any_kind_of_key(tmp_path, kind, extensions):
    make_authority(tmp_path, "ca", kind, *extensions)
    before = content(tmp_path)
    assert main(["certs", str(tmp_path)]) == main(["certs", str(tmp_path), "--renew"]) == 0
    handshake(*both(tmp_path), "localhost")
    remove_generated(tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == before


def test_an_encrypted_key_is_named(certs, tmp_path):
    key = tmp_path / "ca-key.pem"
    encryption = serialization.BestAvailableEncryption(b"secret")
    key.write_bytes(
        load_key(key).private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    )
    assert "ca-key.pem is encrypted" in certs("--client", "bob", code=2)


@pytest.mark.parametrize(
    ("changed", "kept"),
    [
        ("ca.pem", ["ca"]),
        ("alice-key.pem", ["alice"]),
        ("server.pem", ["ca", "server"]),
        ("peer.pem", ["peer-ca", "peer"]),
    ],
)
def test_removal_keeps_what_a_changed_file_needs(certs, tmp_path, changed, kept):
    (tmp_path / changed).write_text(content(tmp_path)[changed] + "my note\n")
    remove_generated(tmp_path)
    assert content(tmp_path).keys() == {f"{name}{end}.pem" for name in kept for end in ("", "-key")}
    certs()
    handshake(*both(tmp_path), "localhost")


def test_certificates_without_a_record_are_renewed_after_the_advised_steps(certs, tmp_path):
    certs("--host", "n1.lab,10.0.0.1")
    (tmp_path / RECORD_FILE).unlink()  # as 0.11.0 has left the directory
    before = content(tmp_path)
    remove_generated(tmp_path)
    message = certs("--renew", "--client", "alice", code=2)
    assert content(tmp_path) == before
    remove(tmp_path, *re.search("move (.*) out of", message)[1].split(", "))
    assert main(shlex.split(re.search("run: raftkv (.*)", message)[1])) == 0
    for _ in range(2):
        certs("--renew", "--client", "alice")
    handshake(*both(tmp_path), "n1.lab")


def test_renewal_names_the_clients_that_it_leaves_out(certs, tmp_path):
    remove(tmp_path, "alice-key.pem")
    (tmp_path / "revoked.pem").write_text("no certificate")
    (tmp_path / "old-ca.pem").write_text(content(tmp_path)["ca.pem"])
    (warning,) = certs("--renew").splitlines()
    assert "alice.pem was not renewed" in warning and "with a new key" in warning
    assert certs("--renew", "--client", "alice", "--client", "root") == ""


@pytest.mark.parametrize("name", ["alice", "server"])
def test_advised_flags_reissue_the_certificate(certs, tmp_path, name):
    remove(tmp_path, "ca.pem", "ca-key.pem")
    (flags,) = re.findall(rf"{name}\.pem .*: add (.+)", certs())
    assert f"{name}.pem" not in certs(*flags.split())


@pytest.mark.parametrize(("ca", "unsigned"), [("ca", ["server", "alice", "root"]), ("peer-ca", ["peer"])])
def test_certificates_of_an_earlier_ca_are_named_unless_it_is_still_trusted(certs, tmp_path, ca, unsigned):
    file = tmp_path / f"{ca}.pem"
    earlier = file.read_text()
    remove(tmp_path, file.name, f"{ca}-key.pem")
    assert re.findall(r"(\w+)\.pem is not signed", certs()) == unsigned
    file.write_text(file.read_text() + earlier)
    assert certs() == ""


@pytest.mark.parametrize("away", [[*CA_KEYS, "root-key.pem"], [RECORD_FILE]], ids=["keys", "record"])
def test_start_without_the_keys_uses_the_certificates_until_they_expire(tmp_path, monkeypatch, away):
    cluster, warnings = layout.plan(tmp_path, 1).with_tls(), []
    layout.make_certificates(cluster, pytest.fail)
    remove(cluster.certs, *away)
    before = content(cluster.certs)
    monkeypatch.setattr("socket.gethostname", lambda: "another-name")
    layout.make_certificates(cluster, pytest.fail)
    monkeypatch.setattr("raftkv.lab.cluster.certs.utc_now", lambda: utc_now() + timedelta(days=364))
    layout.make_certificates(cluster, warnings.append)
    assert len(warnings) == 1 and "server.pem (valid only until" in warnings[0]
    monkeypatch.setattr("raftkv.lab.cluster.certs.utc_now", lambda: utc_now() + timedelta(days=366))
    with pytest.raises(ConfigError, match=r"server\.pem \(valid only until.*peer\.pem"):
        layout.make_certificates(cluster, pytest.fail)
    assert content(cluster.certs) == before


@pytest.mark.e2e
def test_member_restarts_without_the_keys_or_else_keeps_running(tmp_path):
    cluster = LocalCluster.open_or_create(tmp_path / "cluster", 1, free_ports(2), tls=True)
    cluster.up()
    try:
        remove(cluster.layout.certs, *CA_KEYS)
        assert cluster.restart("n1", seconds=20)
        remove(cluster.layout.certs, "peer.pem")
        with pytest.raises(ConfigError, match="bring back"):
            cluster.restart("n1")
        assert cluster.stopped_members() == []
    finally:
        cluster.down()


@pytest.mark.e2e
def test_a_cluster_without_a_record_starts_grows_and_renews_as_the_manual_says(tmp_path):
    cluster = LocalCluster.open_or_create(tmp_path / "cluster", 1, free_ports(2), tls=True)
    directory = cluster.layout.certs
    layout.make_certificates(cluster.layout, pytest.fail)
    remove(directory, RECORD_FILE)
    before = content(directory)
    try:
        cluster.up()
        cluster.add(free_ports(2))
        assert content(directory) == before
        cluster.down()
        remove(directory, "server.pem", "peer.pem", "root.pem", "root-key.pem")
        assert cluster.up() == ["n1", "n2"]
        assert main(["certs", str(directory), "--renew"]) == 0
        assert content(directory)["ca.pem"] == before["ca.pem"]
    finally:
        cluster.down()
