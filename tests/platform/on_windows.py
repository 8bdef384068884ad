"""A user's test suite, which ``test_windows.py`` runs under Wine."""

import signal
import threading

import pytest

from raftkv.cli.main import main
from raftkv.client import BlockingClient
from raftkv.errors import DataDirInUse
from raftkv.server import EmbeddedMember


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


def test_a_backup_is_saved_and_restored(raftkv_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with BlockingClient(raftkv_url) as client:
        client.put("key", "value")
    assert main(["snapshot", "save", "back up.db", "--endpoints", raftkv_url]) == 0
    assert [path.name for path in tmp_path.iterdir()] == ["back up.db"]
    assert main(["snapshot", "restore", "back up.db", "--data-dir", r"my\data"]) == 0
    with EmbeddedMember(tmp_path / "my/data") as member, member.client() as client:
        assert client.get("key").value == b"value"


def test_a_data_directory_is_locked_and_can_be_forced_into_a_new_cluster(tmp_path):
    with EmbeddedMember(tmp_path) as member, member.client() as client:
        client.put("key", "value")
        with pytest.raises(DataDirInUse):
            EmbeddedMember(tmp_path).open()
    with EmbeddedMember(tmp_path, force_new_cluster=True) as member, member.client() as client:
        assert client.get("key").value == b"value"
