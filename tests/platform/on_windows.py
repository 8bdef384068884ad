"""A user's test suite, which ``test_windows.py`` runs under Wine."""

import re
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftkv.cli.main import main
from raftkv.client import BlockingClient
from raftkv.errors import ConfigError, DataDirInUse
from raftkv.server import EmbeddedMember
from raftkv.server.auth.jwt import JwtTokens


def test_threads_that_send_to_a_socket_pair_at_once_are_not_refused():
    """An asyncio loop relies on this to wake up. Under Wine it needs ``wine_sitecustomize.py``."""
    reader, writer = socket.socketpair()
    writer.setblocking(False)
    with reader, writer, ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(writer.send, [b"."] * 1000)) == 1000


def test_the_fixture_serves_a_client(raftkv_url):
    with BlockingClient(raftkv_url) as client:
        watch = client.watch("key")
        client.put("key", b"\r\n\x1a")
        assert next(iter(watch)).kv.value == b"\r\n\x1a"


def test_ctrl_c_interrupts_a_command_that_waits_for_the_network(raftkv_url):
    """The signal is raised in another thread, as Windows does it, while the second lock is waited for."""
    with BlockingClient(raftkv_url) as client, client.lock("lock"):
        waiters = client.watch("lock/", prefix=True)

        def interrupt():
            next(iter(waiters))
            signal.raise_signal(signal.SIGINT)

        threading.Thread(target=interrupt).start()
        assert main(["lock", "lock", "--endpoints", raftkv_url]) in (0, 130)


@pytest.mark.parametrize("wait", ["lock", "watch", "lost"])
def test_ctrl_c_interrupts_a_blocking_client(raftkv_url, wait):
    """A wait that ignores the signal ends only when the timer closes the client."""
    with BlockingClient(raftkv_url) as client, client.lock("lock") as held:
        waits = {"lock": client.lock("lock").acquire, "watch": client.watch("key").__next__}
        interrupt = threading.Timer(0.3, signal.raise_signal, [signal.SIGINT])
        rescue = threading.Timer(20, client.close)
        rescue.start()
        try:
            with pytest.raises(KeyboardInterrupt):
                interrupt.start()
                waits.get(wait, held.lost.wait)()
        finally:
            rescue.cancel()
        assert client.get("key") is None
        assert not held.lost.wait(0.15)


def test_pip_hints_are_quoted_for_cmd(capsys):
    hint = r'python.exe"? -m pip install "raftkv\[{}\]"'
    with pytest.raises(ConfigError, match=hint.format("jwt")):
        JwtTokens(None, None)
    assert main(["sim", "run", "--seeds", "0..1", "--dask", "127.0.0.1:1"]) == 2
    assert re.search(hint.format("dask"), capsys.readouterr().err)


def test_a_backup_is_saved_and_restored(raftkv_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with BlockingClient(raftkv_url) as client:
        client.put("key", "value")
    assert main(["snapshot", "save", "back up.db", "--endpoints", raftkv_url]) == 0
    assert [path.name for path in tmp_path.iterdir()] == ["back up.db"]
    assert main(["snapshot", "restore", "back up.db", "--data-dir", r"my\data"]) == 0
    with EmbeddedMember(tmp_path / "my/data") as member, member.client() as client:
        assert client.get("key").value == b"value"


def test_wal_dir_leaves_the_wal_in_place_if_links_cannot_be_made(tmp_path):
    """Wine makes no links, and neither does Windows for an ordinary user."""
    data = tmp_path / "data"
    with EmbeddedMember(data) as member, member.client() as client:
        client.put("key", "value")
    with pytest.raises(ConfigError, match="--wal-dir needs a symbolic link"):
        EmbeddedMember(data, wal_dir=tmp_path / "my wal").open()
    with EmbeddedMember(data) as member, member.client() as client:
        assert client.get("key").value == b"value"


def test_a_data_directory_is_locked_and_can_be_forced_into_a_new_cluster(tmp_path):
    with EmbeddedMember(tmp_path) as member, member.client() as client:
        client.put("key", "value")
        with pytest.raises(DataDirInUse):
            EmbeddedMember(tmp_path).open()
    with EmbeddedMember(tmp_path, force_new_cluster=True) as member, member.client() as client:
        assert client.get("key").value == b"value"
