"""The lesson plans cover every exercise and quote current reports; the steps to add an exercise work."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.classroom.exercise import Lesson, lessons
from tests.classroom.answers import HERE
from tests.classroom.guide import PAGE as GUIDE
from tests.classroom.guide import ROW
from tests.classroom.sources import SOURCES

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("lesson", lessons().values(), ids=lambda lesson: lesson.name)
def test_the_guide_has_a_lesson_plan_and_mistakes_for_each_exercise(lesson: Lesson) -> None:
    section = section_on(lesson)
    assert all(f"**{part}:**" in section for part in ("Goal", "Board", "Beyond the checks"))
    assert f"**Points:** {lesson.exercise.minutes // 10}. In parts: " in section
    assert len(ROW.findall(section)) >= 3
    assert all((HERE / "wrong" / row[2]).is_file() for row in ROW.finditer(section))


def section_on(lesson: Lesson) -> str:
    title = f"\n## {lesson.number}. {lesson.exercise.title}\n"
    _, found, rest = GUIDE.read_text(encoding="utf-8").partition(title)
    assert found
    return rest.partition("\n##")[0]


def test_sources_name_only_wrong_answers_that_exist() -> None:
    files = {f"{file.parent.name}/{file.stem}" for file in HERE.glob("wrong/*/*.py")}
    assert {answer for source in SOURCES for answer in source.answers} <= files


@pytest.mark.slow
def test_the_guides_commands_add_a_working_exercise(tmp_path: Path) -> None:
    tree, workspace = tmp_path / "tree", tmp_path / "desk"
    half_written = shutil.ignore_patterns("*.pyc.*")  # another process may be writing them
    shutil.copytree(ROOT / "raftkv", tree / "raftkv", ignore=half_written)
    workspace.mkdir()
    page = GUIDE.with_name("teacher.md")
    chapter = page.read_text(encoding="utf-8").partition("\n## Add an exercise\n")[2]
    block = re.search(r"^```text\n(.*?)^```$", chapter, re.M | re.S)
    assert block is not None
    subprocess.run(["/bin/sh", "-ec", block[1]], cwd=tree, check=True)
    (directory,) = tree.glob("raftkv/classroom/exercises/ex15_*")

    def check() -> str:
        command = [sys.executable, "-m", "raftkv", "learn", "check", "15"]
        environment = os.environ | {"PYTHONPATH": str(tree)}
        return subprocess.run(
            command, cwd=workspace, env=environment, capture_output=True, text=True, check=False
        ).stdout

    answer = workspace / f"{directory.name}.py"
    shutil.copy(directory / "stub.py", answer)
    assert "learn check 15" in answer.read_text(encoding="utf-8")
    assert check().startswith("WRONG  written ")
    shutil.copy(directory / "solution.py", answer)
    assert check().startswith("RIGHT  exercise 15, ")
