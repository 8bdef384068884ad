"""A run with TLS and users: what nodes and clients are given for it."""

from pathlib import Path

from raftkv.cli.admin.flags import FLAGS
from raftkv.lab.chaos.clients.credentials import (
    INSECURE,
    Credentials,
    Security,
    connections,
    current_credentials,
)
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.proxy.peer_id import is_complete
from raftkv.server.config import Config


def test_nodes_get_files_that_are_there_and_flags_that_they_know(tmp_path: Path) -> None:
    security = Security(tls=True, auth=True)
    found = security.open(tmp_path)
    flags = security.flags(tmp_path)
    given = {name.removeprefix("--"): value for name, value in zip(flags[::2], flags[1::2], strict=True)}
    assert {*given} <= {flag.name for flag in FLAGS}
    config = Config.from_flags({name.replace("-", "_"): value for name, value in given.items()})
    config.client_side.server()
    config.peer_side.both()
    assert found.tls is not None
    assert found.tls.context() is found.tls.context(), "it takes long to make, and some make many clients"


def test_without_doors_nothing_is_made(tmp_path: Path) -> None:
    assert INSECURE.open(tmp_path) == Credentials()
    assert INSECURE.flags(tmp_path) == []
    assert list(tmp_path.iterdir()) == []


def test_everybody_of_a_run_gets_in_as_the_same_user(tmp_path: Path) -> None:
    token = current_credentials.set(Security(auth=True).open(tmp_path))
    try:
        assert connections(["http://127.0.0.1:1"], 1.0)._login == current_credentials.get().login != None  # noqa: E711
    finally:
        current_credentials.reset(token)


def test_a_connection_with_tls_is_passed_on_at_once() -> None:
    assert is_complete(b"\x16\x03\x01")
    assert not is_complete(b"POST / HTTP/1.1\r\n")


def test_the_words_of_an_order_have_the_doors() -> None:
    order = RunOptions("raftkv", 3, "mixed", "all", 5.0, 1, Path("out"), security=Security(tls=True))
    assert "--tls" in order.command()
    assert "--auth" not in order.command()
