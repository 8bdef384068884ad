"""A set of generated files, such as the course's site, replaces the last one and nothing else."""

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.outputs import write_generated

FIRST = {"index.html": b"first", "assets/solutions.bin": b"secret", "assets/page.js": b"1"}
SECOND = {"index.html": b"second", "assets/page.js": b"2", "assets/new.js": b"3"}


def content(directory):
    files = (path for path in directory.rglob("*") if path.is_file())
    return {path.relative_to(directory).as_posix(): path.read_bytes() for path in files}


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
