"""Files, locks and command lines. These tests also run on Windows."""

import os

import pytest

from raftkv.platform import console, files

pytestmark = pytest.mark.slow

DATA = b"\r\n\x1a\n\0end"
"""Bytes that text mode on Windows would change or cut short."""


@pytest.fixture
def open_file(tmp_path):
    opened = []

    def open_file(name, flags=os.O_RDWR | os.O_CREAT):
        opened.append(files.open_file(tmp_path / name, flags))
        return opened[-1]

    yield open_file
    for descriptor in opened:
        os.close(descriptor)


@pytest.mark.parametrize("positioned", [True, False])
def test_bytes_survive_preallocation_and_a_rename_while_open(positioned, open_file, tmp_path, monkeypatch):
    if not positioned:
        monkeypatch.delattr(os, "pread", raising=False)
        monkeypatch.delattr(os, "pwrite", raising=False)
    descriptor = open_file("drâft ж")
    assert files.write_at(descriptor, DATA, 2) == len(DATA)
    size = 100 if files.preallocate(descriptor, 100) else 2 + len(DATA)
    files.preallocate(descriptor, 1)
    files.sync_data(descriptor)
    (tmp_path / "final").write_text("old")
    files.replace(tmp_path / "drâft ж", tmp_path / "final")
    files.sync_directory(tmp_path)
    assert files.read_at(descriptor, len(DATA), 2) == DATA
    assert files.read_at(open_file("final", os.O_RDONLY), 200, 0) == (bytes(2) + DATA).ljust(size, b"\0")


def test_flags_and_errors_are_those_of_os_open(open_file, tmp_path):
    with pytest.raises(FileNotFoundError):
        open_file("file", os.O_RDONLY)
    os.write(open_file("file"), b"a")
    with pytest.raises(FileExistsError):
        open_file("file", os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    os.write(open_file("file", os.O_WRONLY | os.O_APPEND), b"\n")
    assert (tmp_path / "file").read_bytes() == b"a\n"
    open_file("file", os.O_RDWR | os.O_CREAT | os.O_TRUNC)
    assert (tmp_path / "file").read_bytes() == b""


def test_a_lock_excludes_others_until_its_file_is_closed_and_leaves_it_readable(open_file, tmp_path):
    holder = files.open_file(tmp_path / "lock", os.O_RDWR | os.O_CREAT)
    assert files.try_lock(holder)
    files.write_at(holder, b"123", 0)
    reader = open_file("lock", os.O_RDONLY)
    assert not files.try_lock(reader, shared=True)
    assert files.read_at(reader, 32, 0) == b"123"
    os.close(holder)
    assert files.try_lock(reader, shared=True)
    assert files.try_lock(open_file("lock", os.O_RDONLY), shared=True)
    assert not files.try_lock(open_file("lock"))


def test_a_directory_is_locked_under_any_name_without_a_new_file(tmp_path):
    (tmp_path / "a").mkdir()
    with files.try_lock_directory(tmp_path) as first, files.try_lock_directory(tmp_path / "a/..") as second:
        with files.try_lock_directory(tmp_path / "a") as other:
            assert (first, second, other) == (True, False, True)
        assert [path.name for path in tmp_path.iterdir()] == ["a"]
    with files.try_lock_directory(tmp_path) as again:
        assert again


def test_a_joined_command_line_splits_into_its_words():
    words = ["python", r"C:\My Files\node.py", r"..\a", "it's", "a,b", ""]
    assert console.split(console.join(words)) == words


def test_temporary_file_is_deleted_if_its_creation_is_interrupted(tmp_path, monkeypatch):
    create = files.open_file

    def interrupted(path, flags, mode):
        os.close(create(path, flags))
        raise KeyboardInterrupt  # Python handles a signal once the system call has returned

    monkeypatch.setattr(files, "open_file", interrupted)
    with pytest.raises(KeyboardInterrupt), files.temporary_file(tmp_path):
        pass
    assert not list(tmp_path.iterdir())
