"""The checklist of etcd's behaviour (``lines.toml``), and which of its lines the tests cover."""

import tomllib
from importlib import import_module
from pathlib import Path

from tests.differential import sections
from tests.differential.cases import crashes

FILE = Path(__file__).with_name("lines.toml")
NOT_COVERED = "not covered"
TESTS = (
    "test_auth",
    "test_backups",
    "test_pages",
    "test_clusters",
    "test_learners",
    "test_websockets",
    "test_sequences",
)
"""Test modules that are not tables of cases. Each lists the lines that it covers in ``LINES``."""


def listed() -> dict[str, str]:
    """Return every line's id and description."""
    sections_ = tomllib.loads(FILE.read_text(encoding="utf-8"))
    return {
        line: words
        for name, lines in sections_.items()
        if name != NOT_COVERED
        for line, words in lines.items()
    }


def excused() -> dict[str, str]:
    """Return the lines that no test covers, with the reason."""
    found: dict[str, str] = tomllib.loads(FILE.read_text(encoding="utf-8"))[NOT_COVERED]
    return found


def covered() -> set[str]:
    """Return the lines that the tests cover."""
    named = [one.lines for _, one in sections.named(sections.ALL)]
    named += [import_module(f"tests.differential.{name}").LINES for name in TESTS]
    return {line for lines in named for line in lines.split()} | set(crashes.CASES)
