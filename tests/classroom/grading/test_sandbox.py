"""No answer can change a teacher's file or another answer's run, or keep the grading from finishing."""

import ctypes
import os
import subprocess
import sys

import pytest

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading import judge, supervisor
from raftkv.platform import confinement
from tests.classroom.grading.submissions import hand_in

pytestmark = pytest.mark.slow

START = """
import errno, os, resource, signal, sys
from os import chmod, kill, mkfifo, rename, truncate, unlink, utime
from raftkv.classroom.grading import sandbox
from raftkv.platform import confinement, limits
victim, other, exit_process = sys.argv[1], int(sys.argv[2]), os._exit
limits.give_up_root = lambda: None  # so that the permissions of files protect nothing
"""

TRY = """
for name, attempt in attempts.items():
    try:
        attempt()
    except OSError:
        print(name, flush=True)
exit_process(0)
"""

ON_FILES = {
    "delete": "unlink(victim)",
    "rename": "rename(victim, victim + '.moved')",
    "truncate": "truncate(victim, 0)",
}

BEYOND_LANDLOCK = {
    "chmod": "chmod(victim, 0)",
    "utime": "utime(victim, (0, 0))",
    "kill": "kill(other, signal.SIGKILL)",
    "limit": "resource.prlimit(other, resource.RLIMIT_CPU, (0, 0))",
}

WITHOUT_KERNEL = """
confinement.restrict_files = confinement.restrict_system_calls = lambda **_: None
"""


def refused(directory, set_up, attempts):
    """Return the attempts that fail after ``set_up``. Their targets are a new file and a new process."""
    victim = directory / "marks.csv"
    victim.write_text("marks")
    before = victim.stat()
    table = ", ".join(f"{name!r}: lambda: {call}" for name, call in attempts.items())
    with subprocess.Popen(
        [sys.executable, "-c", "import sys; sys.stdin.read()"], stdin=subprocess.PIPE
    ) as other:
        code = f"{START}{set_up}\nattempts = {{{table}}}{TRY}"
        command = [sys.executable, "-c", code, str(victim), str(other.pid)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr, other.returncode) == (0, "", 0)
    assert (victim.stat(), victim.read_text()) == (before, "marks")
    return done.stdout.split()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has seccomp")
def test_the_kernel_refuses_all_without_the_audit_hook(tmp_path):
    set_up = "sandbox._hook = lambda stop: lambda *event: None\nsandbox.lock(sys.exit)"
    attempts = ON_FILES | BEYOND_LANDLOCK | {"pipe": "mkfifo(victim + '.pipe')"}
    assert refused(tmp_path, set_up, attempts) == list(attempts)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has Landlock")
def test_landlock_protects_files_while_libraries_load(tmp_path):
    query = confinement.LANDLOCK_CREATE_RULESET, None, 0, confinement.LANDLOCK_CREATE_RULESET_VERSION
    if ctypes.CDLL(None).syscall(*query) < 3:
        pytest.skip("this kernel's Landlock is missing or too old")
    attempts = ON_FILES | {"write": "open(victim, 'w')", "read": "open(victim).close()"}
    assert refused(tmp_path, "confinement.restrict_files(may_read=True)", attempts) == [*ON_FILES, "write"]


def test_the_hook_refuses_an_action_even_if_its_stop_returns(tmp_path):
    attempts = ON_FILES | {name: BEYOND_LANDLOCK[name] for name in ("chmod", "utime", "kill")}
    set_up = f"{WITHOUT_KERNEL}sandbox.lock(lambda action: None)"
    assert refused(tmp_path, set_up, attempts) == list(attempts)


def test_the_sets_of_os_do_not_keep_its_functions(tmp_path):
    assert os.mkfifo in os.supports_dir_fd or sys.platform != "linux"
    kept = "os.supports_dir_fd | os.supports_fd | os.supports_follow_symlinks | os.supports_effective_ids"
    set_up = f"{WITHOUT_KERNEL}sandbox.lock(sys.exit)\nassert not ({kept})"
    assert refused(tmp_path, set_up, {}) == []


def graded(directory, answers):
    """Grade answers to exercise 0 in this process, one after the other on one launcher."""
    lesson = lessons()[0]
    sources = {name: f"{lines}\n{lesson.answer}" for name, lines in answers.items()}
    students = hand_in(directory / "class", sources, f"{lesson.name}.py")
    judge.write_copy(lesson, directory / lesson.name)
    return [
        one for one, _ in judge._grade_batch((students, 0), directory, "", try_twists=False, explain=False)
    ]


def test_an_answer_leaves_nothing_behind_for_the_next(tmp_path):
    breaks = "import os, raftkv\nraftkv.seen = True\nopen(raftkv.__file__, 'w').write('raise SystemExit')"
    looks = "import raftkv\nassert not hasattr(raftkv, 'seen')"
    answers = {"a": breaks, "b": "import os; os._exit(0)", "c": looks}
    assert [one.is_right for one in graded(tmp_path, answers)] == [True, False, True]
    assert "SystemExit" not in (tmp_path / lessons()[0].name / "raftkv/__init__.py").read_text()


DRIPS = """
import sys, time
frame = sys._getframe()
while "pipe" not in frame.f_locals: frame = frame.f_back
pipe = frame.f_locals["pipe"]
pipe.send((1_000_000).to_bytes(4, "big"))
while True: pipe.send(b"x"); pipe.flush(); time.sleep(0.01)
"""


def test_an_answer_that_responds_forever_is_stopped(tmp_path, monkeypatch):
    with monkeypatch.context() as patched:
        patched.setattr(supervisor, "MAX_CHECK_SECONDS", 3)
        (result,) = graded(tmp_path, {"a": DRIPS})
    assert "takes more than 3 s" in result.stopped


def test_an_answer_that_asks_for_ever_more_modules_is_stopped(tmp_path):
    asks = "for n in range(10**9):\n    try: __import__(f'm{n}')\n    except ImportError: pass"
    (result,) = graded(tmp_path, {"a": asks})
    assert "too many modules" in result.stopped
