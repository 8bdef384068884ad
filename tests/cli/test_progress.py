"""The status line that shows what a subcommand is waiting for."""

import io
import sys

import pytest

from raftkv.cli import progress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_status_line_is_shown_and_erased_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stderr", terminal := Terminal())
    monkeypatch.setattr(progress, "REDRAW_SECONDS", 0.0)
    note = progress.StatusLine()
    note("")
    assert terminal.getvalue() == "", "nothing was shown, so nothing is erased"
    note("n1: no\nconnection")
    assert terminal.getvalue() == "\r\x1b[K  0 s: n1: no connection"
    note("x" * 1000)
    note("")
    lines = terminal.getvalue().split("\r\x1b[K")
    assert lines[-1] == ""
    assert max(map(len, lines)) < 1000, "a wrapped line could not be overwritten"


def test_status_line_is_not_written_to_a_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stderr", output := io.StringIO())
    progress.StatusLine()("n1: no connection")
    assert output.getvalue() == ""
