"""The certificates, flags and login of a run with TLS and authentication."""

from pathlib import Path

import pytest

from raftkv.cli.admin.flags import FLAGS
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.systems.etcd.credentials import (
    INSECURE,
    Credentials,
    Security,
    connections,
    current_credentials,
)
from raftkv.lab.proxy.peer_id import is_complete
from raftkv.server.config import Config

pytestmark = pytest.mark.slow


def test_nodes_get_existing_certificates_and_known_flags(tmp_path: Path) -> None:
    security = Security(tls=True, auth=True)
    found = security.create_credentials(tmp_path)
    flags = security.flags(tmp_path)
    given = {name.removeprefix("--"): value for name, value in zip(flags[::2], flags[1::2], strict=True)}
    assert {*given} <= {flag.name for flag in FLAGS}
    config = Config.from_flags({name.replace("-", "_"): value for name, value in given.items()})
    config.client_side.server()
    config.peer_side.both()
    assert found.tls is not None
    assert found.tls.context() is found.tls.context(), "creating a context is slow, and clients are many"


def test_insecure_run_creates_no_credentials(tmp_path: Path) -> None:
    assert INSECURE.create_credentials(tmp_path) == Credentials()
    assert INSECURE.flags(tmp_path) == []
    assert list(tmp_path.iterdir()) == []


def test_all_connections_of_a_run_share_one_login(tmp_path: Path) -> None:
    token = current_credentials.set(Security(auth=True).create_credentials(tmp_path))
    try:
        login = current_credentials.get().login
        assert login is not None
        assert connections(["http://127.0.0.1:1"], 1.0)._credentials._login == login
    finally:
        current_credentials.reset(token)


def test_tls_connection_is_forwarded_without_waiting_for_headers() -> None:
    assert is_complete(b"\x16\x03\x01")
    assert not is_complete(b"POST / HTTP/1.1\r\n")


def test_repeat_command_includes_the_security_options() -> None:
    options = RunOptions("raftkv", 3, "mixed", "all", 5.0, 1, Path("out"), tls=True)
    assert "--tls" in options.command()
    assert "--auth" not in options.command()
