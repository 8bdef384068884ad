"""The guide's excerpts, reading path, sizes and package tree match the repository."""

import re

import pytest

from tests.docs.excerpts import EXCERPT, GUIDE, PAGES, ROOT, excerpt, filled
from tests.parts import Part, part_of_source
from tests.source import SOURCES

OVERVIEW = GUIDE / "overview.md"
WITH_EXCERPTS = [path for path in PAGES if path.stem not in ("overview", "design", "voting")]


@pytest.mark.parametrize("path", WITH_EXCERPTS, ids=lambda path: path.name)
def test_excerpts_equal_the_source(path):
    page = path.read_text(encoding="utf-8")
    assert len(EXCERPT.findall(page)) == page.count("<!-- shows") == page.count("```py\n") > 0
    assert filled(page) == page, "regenerate with: python -m tests.docs.excerpts --write"


def test_stale_excerpt_is_replaced():
    old = "<!-- shows tests/docs/excerpts.py filled -->\n\n[`x`](../x)\n\n```py\nold\n```\nafter\n"
    new = filled(old)
    assert "def filled(" in new
    assert "old\n" not in new
    assert new.endswith("```\nafter\n")
    assert filled(new) == new


def test_excerpt_of_a_missing_function_is_an_error():
    with pytest.raises(KeyError):
        excerpt("tests/docs/excerpts.py", "no_such_function")


def test_omitting_the_docstring_keeps_all_the_code():
    whole = excerpt("tests/docs/excerpts.py", "filled")
    short = excerpt("tests/docs/excerpts.py", "filled", docstring=False)
    signature, _docstring, _blank, *body = whole.splitlines()
    assert short.splitlines() == [signature, *body]


def test_reading_path_links_to_the_files_that_it_names():
    section = OVERVIEW.read_text(encoding="utf-8").partition("## The reading path")[2]
    rows = re.findall(r"^\| \[`(\S+)`\]\((\S+)\)", section, re.M)
    assert rows
    assert all(link == f"../../raftkv/{name}" and (GUIDE / link).is_file() for name, link in rows)


@pytest.mark.parametrize(("indent", "package"), [(2, "raftkv"), (4, "raftkv/server")])
def test_tree_lists_every_package(indent, package):
    listed = re.findall(rf"^ {{{indent}}}(\w+)/ ", OVERVIEW.read_text(encoding="utf-8"), re.M)
    assert sorted(listed) == sorted(path.parent.name for path in (ROOT / package).glob("*/__init__.py"))


@pytest.mark.parametrize("part", Part)
def test_size_of_each_part_is_about_right(part):
    stated = re.search(rf"^\| the {part} \| ([\d,]+) \|", OVERVIEW.read_text(encoding="utf-8"), re.M)[1]
    lines = sum(path.read_bytes().count(b"\n") for path in SOURCES if part_of_source(path) is part)
    assert int(stated.replace(",", "")) == pytest.approx(lines, rel=0.05)


def test_methods_in_the_tables_of_the_consensus_page_exist():
    page = (GUIDE / "raft.md").read_text(encoding="utf-8")
    for part, file in zip(page.split("## What `core.py` adds"), ("figure2.py", "core.py"), strict=True):
        source = (ROOT / "raftkv" / "raft" / file).read_text(encoding="utf-8")
        names = re.findall(r"`([a-z_]+)`", "".join(re.findall(r"^\|.*", part, re.M)))
        assert names
        assert [name for name in names if not re.search(rf"(def |self\.){name}\b", source)] == []
