"""A founder whose ``--data-dir`` is one level away from data."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from raftkv.server.config import Config
from raftkv.server.datadir.nearby import check_nearby_data
from tests.operator import etcdutl
from tests.server.datadir.members import keys_at, machine_with, plan, refusal, run_cluster, running


def restore_into(member):
    etcdutl.restore(machine_with(b"k"), Config(), member)


async def test_the_parent_gets_a_warning_and_the_member_directory_is_refused(tmp_path):
    (flags,) = plan(tmp_path, 1)
    await run_cluster([flags])
    data = Path(flags["data_dir"])
    assert f"Give --data-dir its parent, {data};" in await refusal(flags, data_dir=str(data / "member"))
    async with running(flags, data_dir=str(tmp_path)) as member:
        (warning,) = member.warnings()
        assert f"in {data / 'member'}. To serve that data" in warning
        assert await member.keys() == []
    assert await keys_at(flags) == [b"k"]


@pytest.mark.parametrize("place", ["default.etcd/member", "member/member", "member.bak"])
def test_the_warning_names_the_place(tmp_path, place):
    restore_into(tmp_path / place)
    assert f"in {tmp_path / place}. To serve" in check_nearby_data(str(tmp_path))


@pytest.mark.parametrize("place", [".", "snap"])
def test_a_database_alone_gets_only_a_warning(tmp_path, place):
    restore_into(tmp_path / "elsewhere")
    (tmp_path / "data" / place).mkdir(parents=True)
    shutil.copy(tmp_path / "elsewhere/snap/db", tmp_path / "data" / place)
    assert f"in {tmp_path / 'data' / place}. To serve" in check_nearby_data(str(tmp_path / "data"))


def test_snap_and_wal_get_only_a_warning_outside_a_member_directory(tmp_path):
    """They may be a place for backups and a ``--wal-dir``."""
    restore_into(tmp_path)
    assert f"in {tmp_path / 'snap'}. To serve" in check_nearby_data(str(tmp_path))


def test_a_large_directory_costs_no_lookup_per_file(tmp_path, monkeypatch):
    for number in range(100):
        (tmp_path / str(number)).touch()
    listed, listdir = [], os.listdir
    monkeypatch.setattr(os, "listdir", lambda path: listed.append(path) or listdir(path))
    assert check_nearby_data(str(tmp_path)) == ""
    assert len(listed) <= 3


def test_names_backups_and_unreadable_directories_do_not_count(tmp_path, monkeypatch):
    restore_into(tmp_path / "elsewhere")
    data = tmp_path / "member"
    for name in ("snap/db", f"wal/{1:016}.wal", "default.etcd/member/snap/db", "lost+found/db", "db/db"):
        (data / name).parent.mkdir(parents=True)
        (data / name).write_text("something else")
    shutil.copy(tmp_path / "elsewhere/snap/db", data / "snapshot.db")
    listdir = os.listdir

    def as_service(path):
        if "lost+found" in Path(path).parts:
            raise PermissionError(errno.EACCES, "Permission denied")
        return listdir(path)

    monkeypatch.setattr(os, "listdir", as_service)
    assert check_nearby_data(str(data)) == ""
