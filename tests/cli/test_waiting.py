"""The line that says what is waited for."""

import io
import sys

import pytest

from raftkv.cli import progress as waiting


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_a_terminal_shows_what_is_missing_and_is_wiped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stderr", terminal := Terminal())
    monkeypatch.setattr(waiting, "REDRAW_SECONDS", 0.0)
    note = waiting.StatusLine()
    note("")
    assert terminal.getvalue() == "", "nothing was shown that has to be wiped"
    note("n1: no\nconnection")
    assert terminal.getvalue() == "\r\x1b[K  0 s: n1: no connection"
    note("x" * 1000)
    note("")
    lines = terminal.getvalue().split("\r\x1b[K")
    assert lines[-1] == ""
    assert max(map(len, lines)) < 1000, "a line that wraps could not be written over"


def test_a_file_gets_none_of_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stderr", output := io.StringIO())
    waiting.StatusLine()("n1: no connection")
    assert output.getvalue() == ""
