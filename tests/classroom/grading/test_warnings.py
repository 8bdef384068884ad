"""A right answer gets its points without a warning, or both the student and the teacher are warned."""

import builtins
import json
import logging
import re
import sys
from html import escape

import pytest

from raftkv.classroom import sandbox_warnings
from raftkv.classroom.allowed_modules import ALLOWED_MODULES
from raftkv.classroom.answer import Answer
from raftkv.classroom.claims import ALLOWED_IMPORTS, PURE
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading import autograder
from raftkv.classroom.grading.formats import TO_REPRODUCE
from raftkv.classroom.grading.judge import grade, stop_warnings
from raftkv.classroom.grading.sandbox import MEMORY_BYTES
from raftkv.classroom.sandbox_warnings import SandboxWarnings
from raftkv.classroom.verdict import check_source
from raftkv.cli.main import main
from tests.checkout import ROOT
from tests.classroom.grading.submissions import hand_in

IMPORTS = f"import {', '.join(ALLOWED_MODULES)}\n"

HARMLESS = """\
from os import path
from raftkv.raft import invariants, messages
os.environ.get("DEBUG"), path.join(path.dirname(__file__), "a"), str(pathlib.Path(__file__).parent)
datetime.datetime.now(), random.Random().random(), random.Random(1).seed(2), threading.Lock()
binascii.crc32(b""), io.StringIO().write("a"), traceback.format_stack()
logging.Logger("mine").warning("loaded")
@dataclasses.dataclass(frozen=True)
class Vote:
    term: int = 0
@dataclasses.dataclass(slots=True)
class Tally:
    votes: list
tally = Tally([Vote()])
tally.votes.append(tally)
assert repr(tally) == f"{tally}" == "Tally(votes=[Vote(term=0), ...])" and pprint.pformat(tally, width=9)
def unused():
    import unittest
if typing.TYPE_CHECKING or __name__ == "__main__":
    import doctest
    time.time()
"""

LOG_FILES = """\
from logging import FileHandler
logging.basicConfig(filename="all.log", filemode="w", format="%(asctime)s %(message)s", force=True)
class Mine(FileHandler):
    def __init__(self):
        super().__init__(pathlib.Path("mine.log"), "w", "latin-1", delay=True, errors="ignore")
logger, handler = logging.Logger("mine"), FileHandler(filename="debug.log")
logger.addHandler(Mine())
logging.disable(logging.DEBUG)
logger.error("loaded")
logging.disable(logging.NOTSET)
assert isinstance(logging.root.handlers[0], FileHandler) and handler.baseFilename.endswith("debug.log")
print("a line", file=handler.stream, flush=True)
handler.stream.fileno()
for one in (handler, *logger.handlers, logging.root.handlers.pop()): one.close()
"""

REFUSED = {
    "import unittest": "import of unittest",
    "from email import message": "import of email",
    "from logging import handlers": "import of logging.handlers",
    "from raftkv.raft import figure2": "import of raftkv.raft.figure2",
    "import raftkv.classroom.exercises.ex00_tape.solution": "ex00_tape.solution",
    "with contextlib.suppress(ImportError): import not_installed": "import of not_installed",
    "import importlib; importlib.import_module('csv')": "import of importlib",
    "os.getenv('DEBUG')": "getenv()",
    "random.shuffle([1, 2])": "shuffle()",
    "from time import monotonic as clock; clock()": "monotonic()",
    "datetime.datetime.now().strftime('%H')": "strftime()",
    "os.path.abspath(__file__)": "abspath()",
    "pathlib.Path(__file__).resolve()": "resolve()",
    "open('notes.txt', 'wb').close()": "open()",
    "logging.FileHandler(os.path.abspath('debug.log')).close()": "abspath()",
    "logging.FileHandler('debug.log').close(); open('debug.log').close()": "open()",
    "type('Own', (logging.FileHandler,), {'_open': lambda _: open('a.log', 'wb')})('a').close()": "open()",
    "from logging.handlers import RotatingFileHandler as Log; Log('a.log').close()": "of logging.handlers",
}


def quiz(lines):
    """Return a right answer to the fastest exercise. ``lines`` begin at line 2."""
    return f"{IMPORTS}{lines}\n{lessons()[0].answer}"


def warnings_for(source):
    before = builtins.__import__, sys.getprofile()
    verdict = check_source(0, source)
    assert verdict["right"], verdict["report"]
    assert (builtins.__import__, sys.getprofile()) == before
    return verdict["warnings"]


def test_harmless_lines_get_no_warning():
    assert warnings_for(quiz(HARMLESS)) == []


def test_log_files_get_no_warning(monkeypatch):
    monkeypatch.setattr(logging.root, "handlers", [])
    assert warnings_for(quiz(LOG_FILES)) == []


def test_a_thread_gets_a_warning():
    (warning,) = warnings_for(quiz("thread = threading.Thread(); thread.start(); thread.join()"))
    assert "the call of start()" in warning


def test_a_module_is_not_allowed_because_its_name_begins_another():
    assert "codecs" in ALLOWED_MODULES
    (warning,) = warnings_for(quiz("import code"))
    assert "the import of code " in warning


@pytest.mark.parametrize("line", REFUSED)
def test_a_warning_names_the_line_and_the_action(line):
    (warning,) = warnings_for(quiz(line))
    assert warning.startswith("ex00_tape.py:2: ") and REFUSED[line] in warning


def test_a_long_computation_is_not_observed_to_its_end():
    lines = f"for n in range({sandbox_warnings.MAX_EVENTS}): abs(n)\nassert not sys.getprofile()\nimport csv"
    (warning,) = warnings_for(quiz(lines))
    assert "csv" in warning


def test_a_large_import_does_not_hide_later_calls(tmp_path, monkeypatch):
    (tmp_path / "large_helper.py").write_text(f"for n in range({sandbox_warnings.MAX_EVENTS}): abs(n)")
    monkeypatch.syspath_prepend(tmp_path)
    of_import, of_call = warnings_for(quiz("import large_helper\ntime.time()"))
    assert "large_helper" in of_import and "time()" in of_call


@pytest.mark.slow
def test_a_mistyped_import_is_not_blamed_on_raftkv():
    verdict = check_source(2, lessons()[2].answer.replace("free = ", "import qzx; free = "))
    assert (verdict["got"], verdict["warnings"]) == ("ModuleNotFoundError: No module named 'qzx'", [])


@pytest.mark.slow
def test_no_stub_gets_a_warning():
    for lesson in lessons().values():
        with SandboxWarnings(lesson.stub, lesson) as warnings:
            assert isinstance(warnings.load(), Answer)
        assert warnings.texts() == []


def test_the_manual_and_learn_why_list_the_allowed_modules(capsys):
    manual = (ROOT / "docs/course/student.md").read_text(encoding="utf-8")
    (paragraph,) = (one for one in manual.split("\n\n") if "`__future__`" in one)
    assert tuple(re.findall("`(.+?)`", paragraph)) == ALLOWED_MODULES
    assert main(["learn", "why", "pure"]) == 0
    assert ", ".join(ALLOWED_MODULES) in capsys.readouterr().out.replace("\n", " ")


@pytest.mark.slow
def test_the_sandbox_stops_exactly_the_answers_that_got_a_warning(tmp_path):
    answers = {f"s{number:02}": quiz(lines) for number, lines in enumerate([HARMLESS, *REFUSED])}
    harmless, *refused = grade(hand_in(tmp_path, answers, "ex00_tape.py"), [0], "salt", 2)
    assert harmless.is_right and stop_warnings([harmless]) == []
    assert {(one.points, one.rule) for one in refused} == {(0, "pure")}
    for line, warning in zip(REFUSED, stop_warnings(refused), strict=True):
        assert "line 2." in warning
        assert ("action: import " in warning) == (not REFUSED[line].endswith("()"))


@pytest.mark.slow
def test_the_sandbox_discards_a_log_file(tmp_path):
    log = tmp_path / "debug.log"
    # Small writes reuse their memory. With large ones, page faults would use up the CPU time for loading.
    size = 32 << 10
    more_than_the_memory = f"for _ in range({MEMORY_BYTES // size}): stream.write('x' * {size})"
    lines = f"{LOG_FILES}stream = FileHandler({str(log)!r}).stream\n{more_than_the_memory}"
    (result,) = grade(hand_in(tmp_path, {"anna": quiz(lines)}, "ex00_tape.py"), [0], "salt", 1)
    assert result.is_right, result.why
    assert not log.exists()


@pytest.mark.slow
def test_an_import_in_a_method_is_named_to_the_student_and_the_teacher(tmp_path, monkeypatch, capsys):
    right = lessons()[2].answer
    importing = right.replace("free = ", "import csv\n        free = ")
    answers = {"anna": importing, "bert": f"{right}import os\nos.getenv('A')\n", "cleo": "x = 1"}
    hand_in(tmp_path / "class", answers)
    monkeypatch.chdir(tmp_path / "class/anna")
    assert main(["learn", "check", "2"]) == 0
    output, line = capsys.readouterr(), importing.splitlines().index("        import csv") + 1
    assert output.out.startswith("RIGHT")
    assert re.findall(r"warning: (\S+) .* of (\w+)", output.err) == [(f"ex02_vote.py:{line}:", "csv")]

    assert main(["grade", str(tmp_path / "class"), "--out", "html"]) == 0
    page, errors = capsys.readouterr()
    anna, bert = re.findall("warning: (.*)", errors)
    assert anna.startswith("anna: ex02_vote.py") and f"import csv, from line {line}." in anna
    assert bert.startswith("bert: ex02_vote.py") and "os.getenv()" in bert
    assert f"<li>{escape(anna)}</li>" in page and f"<li>{escape(bert)}</li>" in page
    for claim in (ALLOWED_IMPORTS, PURE):
        assert f"1 student:</b> {escape(claim.text)}" in page


@pytest.mark.slow
def test_a_kit_explains_a_refused_import(tmp_path, capsys):
    hand_in(tmp_path, {"anna": quiz("import unittest")}, "ex00_tape.py")
    (tmp_path / "settings.json").write_text(json.dumps({"service": "classroom", "exercises": [0]}))
    assert autograder.main(str(tmp_path / "settings.json"), str(tmp_path / "anna")) == 1
    summary = " ".join(capsys.readouterr().out.split())
    assert f"pure (contract): {ALLOWED_IMPORTS.text}" in summary and "import unittest" in summary
    assert TO_REPRODUCE not in summary
