"""A set of generated files, such as the course's site, replaces the last one and nothing else."""

import errno
from itertools import count

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.outputs import write_generated
from raftkv.platform import files
from raftkv.platform.generated import RECORD_FILE, GeneratedFiles

FIRST = {"index.html": b"first", "assets/solutions.bin": b"secret", "assets/page.js": b"1"}
SECOND = {"index.html": b"second", "assets/page.js": b"2", "assets/new.js": b"3"}


def content(directory):
    paths = (path for path in directory.rglob("*") if path.is_file())
    return {path.relative_to(directory).as_posix(): path.read_bytes() for path in paths}


def test_files_of_the_last_set_go_and_the_users_stay(tmp_path):
    write_generated(tmp_path, "index.html", FIRST)
    (tmp_path / "assets/notes.md").write_bytes(b"mine")
    (tmp_path / "assets/page.js").unlink()  # as after an interruption
    write_generated(tmp_path, "index.html", SECOND)
    found = content(tmp_path)
    assert found["index.html"].startswith(b"second\n<!--")
    assert found | {"index.html": b"second"} == SECOND | {"assets/notes.md": b"mine"}


@pytest.mark.parametrize("name", sorted({*FIRST, *SECOND}))
def test_one_changed_file_is_named_and_nothing_is_written(tmp_path, name):
    write_generated(tmp_path, "index.html", FIRST)
    path = tmp_path / name
    path.write_bytes((path.read_bytes() if path.exists() else b"") + b"mine")
    before = content(tmp_path)
    with pytest.raises(ConfigError, match=f"would replace [^,]*{name}\n"):
        write_generated(tmp_path, "index.html", SECOND)
    assert content(tmp_path) == before


def test_a_directory_that_no_page_records_is_not_written_into(tmp_path):
    (tmp_path / "assets/.git").mkdir(parents=True)
    with pytest.raises(ConfigError, match="assets"):
        write_generated(tmp_path, "index.html", FIRST)
    assert content(tmp_path) == {}


def test_a_page_cannot_claim_a_file_outside_its_directory(tmp_path):
    write_generated(tmp_path / "site", "index.html", {"index.html": b"page", "../outside": b"mine"})
    write_generated(tmp_path / "site", "index.html", SECOND)
    assert (tmp_path / "outside").read_bytes() == b"mine"


@pytest.mark.parametrize("page", ["index.html", RECORD_FILE])
def test_a_full_disk_at_any_write_leaves_whole_files_that_are_still_replaced(tmp_path, monkeypatch, page):
    def write(directory, contents):
        if page == RECORD_FILE:
            GeneratedFiles(directory).write(contents)
        else:
            write_generated(directory, page, contents)

    def replace(source, target):
        if next(writes_left) == 0:
            source.write_bytes(source.read_bytes()[:3])
            raise OSError(errno.ENOSPC, "No space left on device")
        source.replace(target)

    monkeypatch.setattr(files, "replace", replace)
    for failing in count():
        directory, writes_left = tmp_path / str(failing), count(-1, -1)
        write(directory, FIRST)
        writes_left = count(failing, -1)
        try:
            write(directory, SECOND)
        except OSError:
            generated = GeneratedFiles(directory, page)
            assert list(filter(generated.is_users, content(directory))) == []
            write(directory, SECOND)
        else:
            break
    assert failing > len(SECOND)


def test_a_record_of_its_own_lists_every_write_and_goes_with_the_last_file(tmp_path):
    GeneratedFiles(tmp_path).write({"a.pem": b"1", "b.pem": b"2"})
    GeneratedFiles(tmp_path).write({"b.pem": b"3", "c.pem": b"4"})
    assert (tmp_path / RECORD_FILE).read_text() == (
        "\n<!-- raftkv replaces these files only while they have these checksums:\n"
        "6b86b273ff34fce1 a.pem\n4e07408562bedb8b b.pem\n4b227777d4dd1fc6 c.pem\n"
        "e3b0c44298fc1c14 (this file)\n-->\n"
    )
    (tmp_path / "b.pem").write_bytes(b"2")  # an older version, which the user has put back
    (tmp_path / "copy.pem").write_bytes(b"1")
    GeneratedFiles(tmp_path).remove(["a.pem", "b.pem", "copy.pem"])
    assert content(tmp_path).keys() == {RECORD_FILE, "b.pem", "c.pem", "copy.pem"}
    GeneratedFiles(tmp_path).remove(["c.pem"])
    assert content(tmp_path) == {"b.pem": b"2", "copy.pem": b"1"}


def test_a_private_mode_outlasts_a_replacement(tmp_path):
    write_generated(tmp_path, "index.html", {"index.html": b"first"})
    (tmp_path / "index.html").chmod(0o600)
    write_generated(tmp_path, "index.html", {"index.html": b"second"})
    assert (tmp_path / "index.html").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("name", FIRST)
def test_a_link_is_the_users_whatever_it_leads_to(tmp_path, name):
    write_generated(tmp_path, "index.html", FIRST)
    (tmp_path / name).symlink_to((tmp_path / name).rename(tmp_path / "stored"))
    before = content(tmp_path)
    with pytest.raises(ConfigError, match=name):
        write_generated(tmp_path, "index.html", SECOND)
    assert (tmp_path / name).is_symlink() and content(tmp_path) == before
