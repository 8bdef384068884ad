"""A move to ``--wal-dir`` keeps the files that other programs have put into ``member/wal``."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from raftkv.platform import files
from raftkv.server.datadir.layout import names_in
from raftkv.server.datadir.wal_move import MAX_OTHER_FILE_BYTES
from tests.server.datadir.members import alone, keys_at, run_cluster, running, without

ETCD_SEGMENT = "0000000000000000-0000000000000000.wal"


class Crash(Exception):
    pass


@pytest.fixture
def flags(tmp_path):
    return alone(tmp_path)


@pytest.fixture
async def member(flags):
    """The directory ``member`` after a run without ``--wal-dir``."""
    await run_cluster([without(flags, "wal_dir")])
    return Path(flags["data_dir"], "member")


def write(path, text="mine"):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)


async def test_another_file_moves_with_the_wal(flags, member):
    write(member / "wal/notes")
    before = (member / "wal/notes").stat()
    assert await keys_at(flags) == [b"k"]
    moved = Path(flags["wal_dir"], "notes")
    assert moved.read_text() == "mine"
    assert (moved.stat().st_mode, moved.stat().st_mtime) == (before.st_mode, before.st_mtime)
    assert names_in(member) == ["snap", "wal"]


@pytest.mark.parametrize("name", ["lost+found/#12", "probe/notes", "notes.draft", "taken", ETCD_SEGMENT])
async def test_what_does_not_move_stays_in_the_data_directory(flags, member, name):
    write(member / "wal" / name)
    write(Path(flags["wal_dir"], "taken"), "theirs")
    assert await keys_at(flags) == [b"k"]
    assert names_in(member / "wal.kept-1") == [Path(name).parts[0]]
    assert (member / "wal.kept-1" / name).read_text() == "mine"
    assert (member / "wal/taken").read_text() == "theirs"


async def test_a_large_file_takes_no_room_from_the_wal_and_the_log_says_where_it_is(flags, member):
    write(member / "wal/backup.tar", "x" * (MAX_OTHER_FILE_BYTES + 1))
    async with running(flags) as started:
        assert any(str(member / "wal.kept-1") in line for line in started.warnings())
    assert names_in(member / "wal.kept-1") == ["backup.tar"]
    assert not list(member.glob("wal/backup*"))


async def test_a_file_keeps_its_owner(flags, member):
    write(member / "wal/notes")
    owner = os.getuid() or 1234  # only root can give a file away
    os.chown(member / "wal/notes", owner, -1)
    assert await keys_at(flags) == [b"k"]
    assert [path.stat().st_uid for path in member.glob("wal*/notes")] == [owner]


async def test_a_link_to_the_wal_of_an_interrupted_move_keeps_it(flags, member):
    (member / "wal").rename(member / "wal.moving")
    (member / "wal").symlink_to("wal.moving")
    assert await keys_at(without(flags, "wal_dir")) == [b"k"]


async def test_a_second_move_keeps_what_the_first_has_left(flags, member):
    for text in ("first", "second"):
        write(member / "wal/old/notes", text)
        assert await keys_at(flags) == [b"k"]
        (member / "wal").unlink()
        Path(flags["wal_dir"]).rename(member / "wal")
    assert [path.read_text() for path in sorted(member.glob("wal.kept-*/old/notes"))] == ["first", "second"]


@pytest.fixture
def fail_to_copy_notes(monkeypatch):
    """A function that makes the next copy of the file ``notes`` raise an error after its first byte."""
    copy = shutil.copyfileobj

    def fail_with(error):
        def copy_or_fail(source, target):
            if Path(source.name).name == "notes":
                monkeypatch.setattr(shutil, "copyfileobj", copy)
                target.write(source.read(1))
                raise error
            copy(source, target)

        monkeypatch.setattr(shutil, "copyfileobj", copy_or_fail)

    return fail_with


async def test_a_file_that_does_not_fit_does_not_stop_the_start(flags, member, fail_to_copy_notes):
    write(member / "wal/notes")
    fail_to_copy_notes(OSError(errno.ENOSPC, "No space left on device"))
    assert await keys_at(flags) == [b"k"]
    assert (member / "wal.kept-1/notes").read_text() == "mine"
    assert not list(member.glob("wal/notes*"))


async def test_an_interrupted_copy_is_repeated(flags, member, fail_to_copy_notes):
    write(member / "wal/notes")
    fail_to_copy_notes(Crash())
    with pytest.raises(Crash):
        await keys_at(flags)
    assert await keys_at(flags) == [b"k"]
    assert (member / "wal/notes").read_text() == "mine"
    assert names_in(member) == ["snap", "wal"]


async def test_the_original_stays_until_the_name_of_its_copy_is_durable(flags, member, monkeypatch):
    write(member / "wal/notes")
    had_original = []

    def sync_directory(path):
        if Path(path, "notes").exists():
            had_original.append((member / "wal.moving/notes").exists())

    monkeypatch.setattr(files, "sync_directory", sync_directory)
    assert await keys_at(flags) == [b"k"]
    assert had_original[:1] == [True]
