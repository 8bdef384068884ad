"""An answer from the browser's Python keeps its points on the grader's, or the result names that version.

CI runs this file on the oldest Python, on the browser's, and on the newest. On 3.12 it runs one test.
"""

import json
import re
import sys
from html import escape
from importlib import import_module

import pytest

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading import autograder, kit
from raftkv.classroom.grading.formats import explained
from raftkv.classroom.grading.judge import grade, stop_warnings
from raftkv.classroom.grading.newer_python import NEWER_NAMES
from raftkv.classroom.verdict import check_source
from raftkv.cli.main import main
from tests.checkout import ROOT
from tests.classroom.grading.submissions import hand_in

pytestmark = pytest.mark.slow

PYTHON = f"Python {sys.version_info.major}.{sys.version_info.minor}"

IMPORTS = "import ast, collections, dataclasses, enum, functools, inspect, random, typing\n"

LATE_ANNOTATIONS = """\
count: Missing = 1
def newest(a: Optional[Entry], /, b: typing.Entry, *c: *Missing, d: "Link" | None, **e: int[2]) -> Later: ...
async def wait(seconds: Missing): ...
for _ in range(1):
    try:
        raise KeyError
    except KeyError:
        match 1:
            case 1:
                def nested(a: Missing): ...
@dataclasses.dataclass(frozen=True, slots=True)
class Link:
    made: typing.ClassVar[list[Link]] = []
    term: int
    previous: Link | None = None
assert Link(2, Link(1)).previous.term == 1 and len(dataclasses.fields(Link)) == 2
assert typing.get_type_hints(Link)["previous"] == Link | None
class Pair(typing.NamedTuple):
    next: Pair | None
class Row(typing.TypedDict):
    rows: list[Row]
@typing.runtime_checkable
class Sized(typing.Protocol):
    def __len__(self) -> Missing: ...
assert isinstance(Pair(None), Sized)
class Role(enum.Enum):
    LEADER: Role = 1
    def other(self) -> Role: ...
assert list(Role) == [Role.LEADER] and not [name for name in vars(Role) if "annotation_" in name]
"""

READ_ANNOTATIONS = """\
def make():
    Term = int
    @dataclasses.dataclass
    class Ballot:
        Name = str
        term: Term
        name: Name
        seed: dataclasses.InitVar[int]
        _: dataclasses.KW_ONLY
        span: (int, float)
    return Ballot
assert [one.type for one in dataclasses.fields(make())] == [int, str, (int, float)]
@functools.singledispatch
def show(value): ...
@show.register
def _(value: int, other: list[int] = ()) -> str: return "int"
assert show(1) == "int" and inspect.signature(_).parameters["other"].annotation == list[int]
def local():
    term: 1 / 0 or open("never evaluated") = 1
local()
"""

POSTPONED = (
    "from __future__ import annotations\ndef f(a: int): ...\nassert f.__annotations__ == {'a': 'int'}\n"
)

GENERIC = """\
class Queue[K]:
    Size = int
    def first[T: Missing, *Ts](self, a: T, b: Size, c: K, *d: *Ts) -> T: ...
    def last[T](self, a: Optional[T]) -> Queue[T]: ...
found, (T, Ts) = Queue.first.__annotations__, Queue.first.__type_params__
assert list(found.values()) == [T, int, *Queue.__type_params__, *Ts, T]
"""

LATE_IMPORTS = """\
random.Random("text").random(), ast.unparse(ast.parse("a")), collections.Counter("ab").most_common(1)
import urllib.parse
"""


def grades_of(directory, number, answers):
    students = hand_in(directory, answers, f"{lessons()[number].name}.py")
    return {one.student.id: one for one in grade(students, [number], "salt", 2)}


def test_right_answers_from_other_pythons_get_their_points(tmp_path):
    starts = {
        "late": IMPORTS + LATE_ANNOTATIONS,
        "read": IMPORTS + READ_ANNOTATIONS,
        "postponed": POSTPONED,
        "imports": IMPORTS + LATE_IMPORTS,
        "deep": f"total = {' + '.join(['len([])'] * 1200)}\n",
    }
    if sys.version_info >= (3, 12):
        starts["generic"] = GENERIC
    grades = grades_of(tmp_path, 0, {name: start + lessons()[0].answer for name, start in starts.items()})
    assert {name: one.why for name, one in grades.items()} == dict.fromkeys(starts, "")
    assert stop_warnings(list(grades.values())) == []


def test_a_method_may_define_a_class_that_names_itself(tmp_path):
    defines_once = "if not hasattr(MyRaft, 'link'): MyRaft.link = define()\n        free = "
    define = (
        "def define():\n    @dataclasses.dataclass\n    class Link:\n        previous: Link | None = None\n"
        "    def older(link: Link) -> Optional[Link]: ...\n    return Link()\n"
    )
    answer = IMPORTS + define + lessons()[2].answer.replace("free = ", defines_once)
    assert grades_of(tmp_path, 2, {"anna": answer})["anna"].why == ""


def test_learn_check_is_as_strict_as_its_python():
    verdict = check_source(0, IMPORTS + LATE_ANNOTATIONS + lessons()[0].answer)
    assert verdict["right"] == (sys.version_info >= (3, 14)), verdict["report"]


def test_ordinary_mistakes_are_reported_with_their_line_and_no_warning(tmp_path):
    right = lessons()[2].answer
    line = next(number for number, text in enumerate(right.splitlines(), 1) if "free = " in text)
    mistakes = {
        "attribute": right.replace("free = ", "free = self.votedfor or "),
        "name": right.replace("free = ", "free = reqest or "),
        "function": "import math\n" + right.replace("free = ", "free = math.flor(1) and "),
        "class": "import collections\ncollections.OrderDict()\n" + right,
        "invented": "import math\nmath.max(1, 2)\n" + right,
        "unimported": "from math import *\n@override\ndef newest(): ...\n" + right,
        "default": "def newest(entry: Missing = missing): ...\n" + right,
        "stub": lessons()[2].stub.read_text(encoding="utf-8"),
        "empty": "",
        "syntax": "def f(:",
        "indent": "x = 1\n  y = 2\n",
    }
    grades = grades_of(tmp_path, 2, mistakes)
    assert {name: one.rule for name, one in grades.items()} == {
        **dict.fromkeys(("attribute", "name", "function", "class", "default"), "no_exception"),
        **dict.fromkeys(("invented", "unimported"), "no_exception"),
        **{"stub": "written", "empty": "file_loads", "syntax": "file_loads", "indent": "file_loads"},
    }
    assert "no attribute 'votedfor'" in grades["attribute"].why and "'missing'" in grades["default"].why
    assert grades["attribute"].place.startswith(f"ex02_vote.py:{line} ")
    assert grades["default"].place.startswith("ex02_vote.py:1 ")
    assert stop_warnings(list(grades.values())) == []
    assert not any(PYTHON in explained(one) for one in grades.values())


FROM_A_FUTURE_PYTHON = {
    "SyntaxError": "lazy import csv?",
    "ImportError": "from typing import NotInventedYet",
    "AttributeError": "import itertools; vars(itertools).pop('batched', None); itertools.batched",
    "NameError": "from typing import *; globals().pop('override', None); override",
}


@pytest.mark.parametrize("number", [0, 2, 13])
def test_newer_syntax_and_names_are_reported_with_the_graders_python(number, tmp_path):
    answers = {error: f"x = 1\n{line}\n" for error, line in FROM_A_FUTURE_PYTHON.items()}
    if sys.version_info >= (3, 15):  # no later syntax is known
        del answers["SyntaxError"]
    for error, result in grades_of(tmp_path, number, answers).items():
        (warning,) = stop_warnings([result])
        for text in (warning, explained(result)):
            assert PYTHON in text and f"{error}: " in text and f"{lessons()[number].name}.py:2" in text


NEWER_SYNTAX = {
    "def first[T](items): ...": (3, 12),
    "type Term = int": (3, 12),
    "f'{', '.join([])}'": (3, 12),
    "class Box[T = int]: ...": (3, 13),
    "t'{1}'": (3, 14),
    "try: pass\nexcept KeyError, OSError: pass": (3, 14),
    "lazy import json": (3, 15),
    "[*one for one in ()]": (3, 15),
}


def test_newer_syntax_is_never_a_zero(tmp_path):
    answers = {f"s{number}": f"{line}\n{lessons()[0].answer}" for number, line in enumerate(NEWER_SYNTAX)}
    for result, version in zip(grades_of(tmp_path, 0, answers).values(), NEWER_SYNTAX.values(), strict=True):
        assert result.is_right if sys.version_info >= version else result.is_undecided, result


def test_a_new_name_that_resembles_an_old_one_is_no_misspelling(tmp_path):
    added_in = {"random.binomialvariate": (3, 12), "typing.TypeIs": (3, 13), "heapq.heapify_max": (3, 14)}
    answers = {name: f"import heapq, random, typing\n{name}\n{lessons()[0].answer}" for name in added_in}
    grades = grades_of(tmp_path, 0, answers)
    warned = {name for name, one in grades.items() if stop_warnings([one])}
    assert warned == {name for name, version in added_in.items() if sys.version_info < version}


def test_the_newer_names_are_missing_in_3_11_and_exist_in_3_15():
    names = {(module, name) for module, text in NEWER_NAMES.items() for name in text.split()}
    present = {(module, name) for module, name in names if hasattr(import_module(module), name)}
    assert bool(present) == (sys.version_info >= (3, 12))
    assert (present == names) == (sys.version_info >= (3, 15))


def test_the_teachers_page_and_a_kit_name_the_python_for_an_import_in_a_method(tmp_path, capsys):
    answer = lessons()[2].answer.replace("free = ", f"{FROM_A_FUTURE_PYTHON['ImportError']}; free = ")
    hand_in(tmp_path / "class", {"anna": answer})
    assert main(["grade", str(tmp_path / "class"), "--out", "html"]) == 0
    page, errors = capsys.readouterr()
    (warning,) = re.findall("warning: (.*)", errors)
    assert PYTHON in warning and "NotInventedYet" in warning and f"<li>{escape(warning)}</li>" in page

    (tmp_path / "settings.json").write_text(json.dumps({"service": "classroom", "exercises": [2]}))
    assert autograder.main(str(tmp_path / "settings.json"), str(tmp_path / "class/anna")) == 1
    summary = " ".join(capsys.readouterr().out.split())
    assert PYTHON in summary and "NotInventedYet" in summary and "typing.py" not in summary


def test_the_kit_for_github_has_the_browsers_python():
    packages = (ROOT / "raftkv/classroom/site/packages.txt").read_text(encoding="utf-8")
    minor = re.search(r"^pyodide 3(\d+)\.", packages, re.M)[1]  # Pyodide 314 has Python 3.14
    assert f'python-version: "3.{minor}"' in kit.WORKFLOW
