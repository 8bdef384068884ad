"""The hooks of the documentation site. tests/page/test_manual.py builds the site."""

import importlib.util
from pathlib import Path
from types import SimpleNamespace

import pytest

pytestmark = pytest.mark.extra

ROOT = Path(__file__).parent.parent.parent
_spec = importlib.util.spec_from_file_location("hooks", ROOT / "docs" / "theme" / "hooks.py")
assert _spec is not None
assert _spec.loader is not None
hooks = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(hooks)


@pytest.mark.parametrize(
    ("source", "link", "adapted"),
    [
        ("lab/chaos.md", "[a](../cli.md#b)", "[a](../cli.md#b)"),
        ("lab/chaos.md", "[a](../../SECURITY.md#b)", "[a](../SECURITY.md#b)"),
        ("SECURITY.md", "[a](docs/lab/chaos.md)", "[a](lab/chaos.md)"),
        ("lab/chaos.md", "[a](../../raftkv/errors.py)", "a"),
        ("lab/chaos.md", "[a](../../raftkv/missing.py)", "[a](../../raftkv/missing.py)"),
        (
            "index.md",
            '[a](course/student.md#the-course-in-a-browser "The course in a browser")',
            '[a](learn/index.html "The course in a browser")',
        ),
        (
            "quick-start.md",
            '[a](course/teacher.md "Install from the site")',
            '[a](learn/index.html#install "Install from the site")',
        ),
    ],
)
def test_links_are_adapted_and_broken_ones_are_left_for_mkdocs(source, link, adapted):
    assert hooks.relink(hooks.LINK.fullmatch(link), source) == adapted


def test_the_students_page_links_to_the_sites_own_course():
    page = SimpleNamespace(file=SimpleNamespace(src_uri="course/student.md"))
    markdown = (ROOT / "docs" / "course" / "student.md").read_text(encoding="utf-8")
    assert "[Open the course](../learn/index.html)" in hooks.on_page_markdown(markdown, page)


def test_navigation_patterns_expand_to_the_matching_pages(tmp_path: Path) -> None:
    for name in ("b.md", "a.md", "cli.md", "client.md"):
        (tmp_path / name).touch()
    given = ["b.md", {"More": ["?.md*", "page.md*", {"Title": "client.md"}]}, "cli.md*"]
    assert hooks.fill(given, tmp_path) == [
        "b.md",
        {"More": ["a.md", "b.md", {"Title": "client.md"}]},
        "cli.md",
    ]
