"""The generated security report, which has one section per command."""

from pathlib import Path

import pytest

from tests.docs import security
from tests.docs.security import COMMANDS, PAGE, USERS, page_of, parts_of, write_part


def test_page_is_up_to_date() -> None:
    text = PAGE.read_text(encoding="utf-8")
    assert parts_of(text).keys() == COMMANDS.keys()
    assert text == page_of(parts_of(text))


def test_writing_a_section_replaces_its_previous_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(security, "PAGE", tmp_path / "page.md")
    for title, text in ((USERS, "| a |"), *((title, f"about {title}\n\nmore") for title in COMMANDS)):
        write_part(title, text)
    written = security.PAGE.read_text(encoding="utf-8")
    assert parts_of(written) == {title: f"about {title}\n\nmore" for title in COMMANDS}
