"""The progress bar, and the status line that shows what a subcommand is waiting for."""

import io
import os
import pickle
import re
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest

from raftkv.cli import progress

HIDE_CURSOR, SHOW_CURSOR = "\x1b[?25l", "\x1b[?25h"


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def _ordinary_terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "80")
    for name in ("FORCE_COLOR", "TTY_COMPATIBLE", "TTY_INTERACTIVE"):
        monkeypatch.delenv(name, raising=False)


def screen(output):
    """Return the lines that a terminal shows after this output. Each write must begin on an erased line."""
    lines, row = [""], 0
    for part in re.split(r"(\r*\n|\r\x1b\[2?K|\r\x1b\[1A\x1b\[2K|\x1b\[\?25[hl])", output):
        if part.endswith("\n"):
            row += 1
            lines.append("")
        elif part.startswith("\r\x1b"):
            row -= part.count("A")
            lines[row] = ""
        elif part not in (HIDE_CURSOR, SHOW_CURSOR):
            lines[row] += part
    return "\n".join(lines).rstrip("\n").splitlines()


@pytest.mark.parametrize(
    ("steps", "seconds", "updates", "line"),
    [
        (10, None, {0: 0, 20: 5}, "[##########..........] about 20s left"),
        (10, None, {0: 0, 7: 0}, "[....................] 7s so far"),
        (10, None, {0: 0, 20: 5, 22: 5}, "[##########..........] about 18s left"),
        (10, None, {0: 0, 20: 5, 120: 5}, "[##########..........] about 1m20s left"),
        (10, None, {0: 4, 3: 5}, "[##########..........] about 15s left"),
        (None, 60, {0: 0, 15: 3}, "[#####...............] about 45s left"),
        (None, 60, {0: 0, 70: 3}, "[####################] about 0s left"),
        (1000, 60, {0: 0, 30: 1}, "[##########..........] about 30s left"),
        (None, None, {0: 0, 9: 0}, "9s so far"),
    ],
)
def test_bar_shows_the_time_that_is_left_and_is_erased(monkeypatch, steps, seconds, updates, line):
    clock = SimpleNamespace(perf_counter=lambda: 1000.0)
    monkeypatch.setattr(progress, "time", clock)
    with progress.Progress(terminal := Terminal(), steps, seconds) as bar:
        for now, done in updates.items():
            clock.perf_counter = lambda now=now: 1000.0 + now
            bar.clear()  # so that the next `show` draws at once
            bar.show(done, "a note")
        assert screen(terminal.getvalue()) == [f"{line}, a note"]
    assert screen(terminal.getvalue()) == []


def test_bar_is_not_drawn_at_every_step(monkeypatch):
    monkeypatch.setattr(progress, "time", SimpleNamespace(perf_counter=lambda: 1.0))
    monkeypatch.setattr(progress, "REDRAW_SECONDS", 3600)
    with progress.Progress(terminal := Terminal(), 1000, None) as bar:
        for done in range(1000):
            bar.show(done, "")
        assert terminal.getvalue().count("]") == 1


def test_bar_is_redrawn_during_a_long_step():
    terminal, drawn = Terminal(), threading.Event()
    with progress.Progress(terminal, None, 60) as bar:
        bar.show(0, "")
        terminal.flush = drawn.set
        assert drawn.wait(60)


def test_lines_that_are_printed_between_steps_stay_whole():
    with progress.Progress(terminal := Terminal(), 3, None) as bar:
        for done in range(3):
            bar.show(done, "a long note " * 50)
            bar.clear()
            print(f"result {done}", file=terminal)
    assert screen(terminal.getvalue()) == ["result 0", "result 1", "result 2"]


def test_note_is_plain_text_and_is_cut_to_one_line():
    with progress.Progress(terminal := Terminal(), None, None) as bar:
        bar.show(0, "[/red] :smile: 12 " * 50)
        [line] = screen(terminal.getvalue())
    assert "so far, [/red] :smile: 12 [/red]" in line
    assert len(line) <= 80


@pytest.mark.parametrize("forces_color", [False, True])
def test_bar_is_not_written_to_a_file(monkeypatch, forces_color):
    if forces_color:
        monkeypatch.setenv("FORCE_COLOR", "1")
    with progress.Progress(output := io.StringIO(), 10, None) as bar:
        bar.show(5, "a note")
    assert output.getvalue() == ""


def test_bar_is_disabled_on_a_terminal_that_cannot_overwrite_a_line(monkeypatch):
    monkeypatch.setenv("TERM", "dumb")
    with progress.Progress(terminal := Terminal(), 10, None) as bar:
        bar.show(5, "a note")
    assert not bar.is_enabled, "so that a campaign prints its progress as lines"
    assert terminal.getvalue() == ""


WAITING_PROGRAM = """
import signal, sys
from raftkv.cli.progress import Progress
signal.signal(signal.SIGINT, signal.default_int_handler)
with Progress(sys.stderr, 2, None) as bar:
    bar.show(1, "a note")
    print("rich" in sys.modules, flush=True)
    sys.stdin.read()
"""


@pytest.mark.slow
def test_rich_is_not_imported_without_a_terminal():
    done = subprocess.run([sys.executable, "-c", WAITING_PROGRAM], input=b"", capture_output=True, check=True)
    assert (done.stdout.strip(), done.stderr) == (b"False", b"")


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "openpty"), reason="needs a pseudo-terminal")
@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGKILL", "SIGSTOP"])
def test_signal_leaves_the_cursor_visible_and_stdout_stays_stdout(name):
    own, its = os.openpty()
    command = [sys.executable, "-c", WAITING_PROGRAM]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=its) as process:
        os.close(its)
        assert process.stdout.readline() in (b"True\n", b"False\n")
        process.send_signal(getattr(signal, name))
        if name == "SIGSTOP":  # like Ctrl-Z, which a process without a shell ignores
            process.kill()
    shown = ""
    with suppress(OSError), io.FileIO(own) as terminal:  # Linux ends the output with EIO
        while data := terminal.read(65536):
            shown += data.decode()
    assert "a note" in shown
    assert shown.rfind(HIDE_CURSOR) <= shown.rfind(SHOW_CURSOR)


def test_status_line_is_shown_and_erased_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stderr", terminal := Terminal())
    monkeypatch.setattr(progress, "REDRAW_SECONDS", 0.0)
    note = progress.StatusLine()
    note("")
    assert terminal.getvalue() == "", "nothing was shown, so nothing is erased"
    note("n1: [/no]\nconnection")
    assert screen(terminal.getvalue()) == ["  0 s: n1: [/no] connection"]
    note = pickle.loads(pickle.dumps(note))  # as for the process that checks an answer
    note("x" * 1000)
    [line] = screen(terminal.getvalue())
    assert "xxx" in line
    assert len(line) <= 80, "a wrapped line could not be overwritten"
    note("")
    assert screen(terminal.getvalue()) == []


def test_status_line_is_not_written_to_a_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stderr", output := io.StringIO())
    progress.StatusLine()("n1: no connection")
    assert output.getvalue() == ""
