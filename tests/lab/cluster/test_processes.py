"""Identifying a process, even against a later one with the same pid."""

import json
import os
import sys
from pathlib import Path

import pytest

from raftkv.lab.cluster.processes import load, save
from raftkv.platform import processes
from raftkv.platform.processes import Process, wait_until

pytestmark = pytest.mark.slow

WAITING = [sys.executable, "-c", "import time; print('up', flush=True); time.sleep(60)"]
SECONDS = 20


@pytest.fixture
def process(tmp_path: Path) -> processes.Process:
    """A process that prints "up" and sleeps. Each test that uses it kills it."""
    return processes.start(WAITING, tmp_path / "log", {})


def wait_for_log(log: Path, text: str) -> None:
    assert wait_until(lambda: text in log.read_text(), SECONDS)


def test_output_is_appended_to_a_private_log(tmp_path: Path) -> None:
    log = tmp_path / "log"
    for text in ("first", "second"):
        code = f"import sys; print('{text}'); print('{text} error', file=sys.stderr)"
        process = processes.start([sys.executable, "-c", code], log, {})
        assert process.wait_gone(SECONDS)
    assert sorted(log.read_text().split("\n")) == ["", "first", "first error", "second", "second error"]
    assert log.stat().st_mode & 0o777 == 0o600


def test_process_has_its_own_session_and_inherits_no_open_file(tmp_path: Path) -> None:
    """A lock or a pipe of the calling script must not stay open for as long as a member lives."""
    log = tmp_path / "log"
    with (tmp_path / "lock").open("w") as lock:
        os.set_inheritable(lock.fileno(), True)
        code = (
            "import os; print(os.getsid(0) == os.getpid()); "
            "found = [f'/proc/self/fd/{n}' for n in os.listdir('/proc/self/fd')]; "
            "print(*{os.readlink(path) for path in found if os.path.exists(path)}, sep='|')"
        )
        assert processes.start([sys.executable, "-c", code], log, {}).wait_gone(SECONDS)
    session, files = log.read_text().splitlines()
    assert session == "True"
    assert set(files.split("|")) == {os.devnull, str(log)}


def test_process_is_alive_until_it_exits(process: Process, tmp_path: Path) -> None:
    wait_for_log(tmp_path / "log", "up")
    assert process.is_alive()
    assert not process.wait_gone(0.05)
    uptime = process.uptime()
    assert uptime is not None
    assert 0 <= uptime < 60
    assert process.kill()
    assert process.wait_gone(SECONDS)
    assert not process.kill()


def test_the_same_pid_with_another_start_or_command_is_another_process(
    process: Process, tmp_path: Path
) -> None:
    wait_for_log(tmp_path / "log", "up")
    boot, _, ticks = process.started.partition(":")
    others = [
        process._replace(started=f"{boot}:{int(ticks) - 1}"),
        process._replace(started=f"another-boot:{ticks}"),
        process._replace(started=""),
        process._replace(command=(*process.command, "--more")),
    ]
    for other in others:
        assert not other.is_alive()
        assert not other.kill()
    assert process.is_alive()
    process.kill()
    assert process.wait_gone(SECONDS)


RECORD = {"pid": 4711, "started": "boot:17", "command": [], "directory": "/moved/away"}


@pytest.mark.parametrize("more", [{}, {"mark": "PATH"}, {"mark": 1}])
def test_process_file_without_a_valid_mark_has_none(tmp_path: Path, more: dict) -> None:
    (tmp_path / "file").write_text(json.dumps(RECORD | more))
    assert load(tmp_path / "file") == Process(4711, "boot:17", (), "")


def test_process_file_round_trip(tmp_path: Path) -> None:
    process = Process(4711, "boot:17", ("/bin/python", "-m", "raftkv"), processes.new_mark())
    save(process, tmp_path / "process.json")
    assert load(tmp_path / "process.json") == process
    assert [path.name for path in tmp_path.iterdir()] == ["process.json"]


def test_a_copied_process_file_names_no_process_and_a_moved_one_does(tmp_path: Path) -> None:
    process = Process(4711, "boot:17", ())
    (original := tmp_path / "original").mkdir()
    save(process, original / "process.json")
    assert load(original.copy(tmp_path / "copy") / "process.json") is None
    assert load(original.rename(tmp_path / "moved") / "process.json") == process


@pytest.mark.parametrize(
    "fields",
    [
        RECORD | {"pid": 1},
        RECORD | {"pid": -1},
        RECORD | {"pid": "4711"},
        RECORD | {"started": None},
        RECORD | {"command": "sh"},
        RECORD | {"directory": None},
        {"pid": 4711, "started": "x", "command": []},
        {"pid": 4711},
        [4711],
        None,
    ],
)
def test_invalid_process_file_is_ignored(tmp_path: Path, fields: object) -> None:
    """A pid of 1, 0 or less would signal init or whole process groups."""
    path = tmp_path / "process.json"
    assert load(path) is None
    path.write_text(json.dumps(fields))
    assert load(path) is None
    path.write_text("{")
    assert load(path) is None


def test_command_line_is_readable_until_the_process_exits(tmp_path: Path) -> None:
    process = processes.start([sys.executable, "-c", "pass"], tmp_path / "log", {})
    assert process.wait_gone(SECONDS)
    assert processes.command_line(process.pid) is None
    own = processes.command_line(os.getpid())
    assert own is not None
    assert "python" in own or "pytest" in own


def test_wait_until_returns_on_success_or_timeout() -> None:
    answers = iter([False, False, True])
    assert wait_until(lambda: next(answers), 60, 0.001)
    assert not wait_until(lambda: False, 0.01, 0.001)
