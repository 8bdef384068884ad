"""``raftkv certs`` generates all certificates for a lab, with keys that only the owner can read."""

import ssl
import sys
from pathlib import Path

import pytest

from raftkv.cli.main import main
from raftkv.tls.contexts import Files, client_context, server_context
from raftkv.tls.x509 import common_name, matches_host
from tests import libraries
from tests.tls.handshake import handshake

libraries.require("cryptography")


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


def content(directory: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in directory.iterdir()}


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


def test_missing_cryptography_package_gives_install_advice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("raftkv.tls.generate", "raftkv.lab.cluster.certs"):
        monkeypatch.delitem(sys.modules, name, raising=False)
        monkeypatch.delattr(name, raising=False)
    monkeypatch.setitem(sys.modules, "cryptography", None)
    assert main(["certs", str(tmp_path / "c")]) == 2
    assert "pip install 'raftkv[certs]'" in capsys.readouterr().err
