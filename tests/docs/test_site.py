"""The documentation site: it builds without warnings and loads nothing from other hosts."""

import importlib.util
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent.parent
_spec = importlib.util.spec_from_file_location("hooks", ROOT / "docs" / "theme" / "hooks.py")
assert _spec is not None
assert _spec.loader is not None
hooks = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(hooks)

ASKED = re.compile(r"<(?:script|link|img|iframe|source)\b[^>]*?(?:src|href)=[\"']?(?:https?:)?//[^>]*>")
"""Matches a tag that makes a browser fetch from another host."""


def test_site_builds_without_warnings_or_external_resources(tmp_path: Path) -> None:
    site = tmp_path / "site"
    done = subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(site)],
        cwd=ROOT,
        env=os.environ | {"NO_MKDOCS_2_WARNING": "1"},  # a notice about MkDocs itself
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    pages = {path: path.read_text(encoding="utf-8") for path in site.rglob("*.html")}
    sources = [path for path in (ROOT / "docs").rglob("*.md") if "theme" not in path.parts]
    assert len(pages) == len(sources) + 1  # plus the 404 page
    for path, text in pages.items():
        assert not ASKED.search(text), path
        assert 'class="mermaid"' not in text, path
    assert "<svg" in pages[site / "guide" / "put.html"]
    assert r"SEED\|" not in pages[site / "reference" / "commands.html"]
    for name in ("monitoring/alerts.yml", "monitoring/dashboard.json", "deployment/raftkv.service"):
        assert (site / name).is_file()


def test_external_resources_are_detected() -> None:
    assert ASKED.search('<script async src="https://example.com/x.js"></script>')
    assert ASKED.search("<link rel=stylesheet href=//fonts.example.com/css>")
    assert not ASKED.search('<a href="https://example.com/">there</a><script src="assets/x.js"></script>')


def test_diagram_shows_all_its_labels() -> None:
    text = "sequenceDiagram\nparticipant A as one & all\nparticipant B\n"
    text += "A->>B: to\nB-->>A: back\nB->>B: itself\nNote over A,B: both <know>\n"
    drawing = hooks.draw(text)
    assert "\n" not in drawing
    for part in ("one &amp; all", ">to<", ">back<", ">itself<", "both &lt;know&gt;", 'class="dashed"'):
        assert part in drawing
    diagram = hooks.parse(text)
    places = hooks.places(diagram)
    assert places == sorted(places)
    assert len(places) == len(diagram.columns) + 1


@pytest.mark.parametrize("line", ["A=>B: x", "loop for ever", "A->>C: nobody"])
def test_unsupported_diagram_syntax_is_refused(line: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        hooks.parse(f"sequenceDiagram\nparticipant A\nparticipant B\n{line}")


def test_navigation_patterns_expand_to_the_matching_pages(tmp_path: Path) -> None:
    for name in ("b.md", "a.md", "cli.md", "client.md"):
        (tmp_path / name).touch()
    given = ["b.md", {"More": ["?.md*", "page.md*", {"Title": "client.md"}]}, "cli.md*"]
    assert hooks.fill(given, tmp_path) == [
        "b.md",
        {"More": ["a.md", "b.md", {"Title": "client.md"}]},
        "cli.md",
    ]
