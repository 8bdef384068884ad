"""``raftkv certs``: everything for a lab in one command, and nothing that others could read."""

import ssl
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from raftkv.cli.main import main
from raftkv.tls.contexts import Files, client_context, server_context
from raftkv.tls.x509 import common_name, matches_host


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


def content(folder: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in folder.iterdir()}


def shake_hands(server: ssl.SSLContext, client: ssl.SSLContext, host: str) -> tuple[object, object]:
    """Let two sides meet in memory; return the certificates that they saw of each other."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client.wrap_bio(to_client, to_server, server_hostname=host),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(4):
        for side in list(sides):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    return sides[0].getpeercert(), sides[1].getpeercert()


def files(folder: Path, name: str, authority: str) -> Files:
    return Files(f"{folder}/{name}.pem", f"{folder}/{name}-key.pem", f"{folder}/{authority}.pem")


def test_one_command_makes_all_that_members_and_clients_need(tmp_path: Path) -> None:
    folder = tmp_path / "certs"
    assert main(["certs", str(folder), "--host", "n1.lab,10.0.0.1", "--client", "alice"]) == 0
    assert mode(folder) == 0o700
    assert {mode(path) for path in folder.glob("*-key.pem")} == {0o600}
    server = server_context(files(folder, "server", "ca"))
    client = client_context(files(folder, "alice", "ca"))
    for host in ("localhost", "127.0.0.1", "::1", "n1.lab", "10.0.0.1"):
        seen, shown = shake_hands(server, client, host)
        assert matches_host(seen, host)  # type: ignore[arg-type]
        assert common_name(shown) == "alice"  # type: ignore[arg-type]
    peers = files(folder, "peer", "peer-ca")
    shake_hands(server_context(peers), client_context(peers), "n1.lab")


def test_a_client_can_t_speak_for_a_member(tmp_path: Path) -> None:
    main(["certs", str(tmp_path)])
    peers = server_context(files(tmp_path, "peer", "peer-ca"))
    client = client_context(files(tmp_path, "root", "peer-ca"))
    with pytest.raises(ssl.SSLError, match=r"certificate verify failed|unknown ca"):
        shake_hands(peers, client, "localhost")


def test_again_it_makes_only_what_is_missing_and_keys_stay(tmp_path: Path) -> None:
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
    assert "n9.lab" in str(shake_hands(*both(tmp_path), "n9.lab")[0])


def both(folder: Path) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    return server_context(files(folder, "server", "ca")), client_context(files(folder, "root", "ca"))


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--client", "../x"], "use letters, digits"),
        (["--client", "ca"], "no name of another file"),
        (["--host", "http://n1:2379"], "use a name or an address, without a port"),
    ],
)
def test_names_that_can_t_be_are_refused(
    tmp_path: Path, words: list[str], text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["certs", str(tmp_path / "c"), *words]) == 2
    assert text in capsys.readouterr().err
    assert not (tmp_path / "c").exists()


def test_without_the_package_it_says_how_to_get_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("raftkv.tls.generate", "raftkv.lab.cluster.certs"):
        monkeypatch.delitem(sys.modules, name, raising=False)
        monkeypatch.delattr(name, raising=False)
    monkeypatch.setitem(sys.modules, "cryptography", None)
    assert main(["certs", str(tmp_path / "c")]) == 2
    assert "pip install 'raftkv[certs]'" in capsys.readouterr().err
