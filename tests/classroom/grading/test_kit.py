"""Each kit is unpacked and run as its service would run it. Only ``--long`` installs the dependencies."""

import json
import os
import re
import shutil
import subprocess
import sys
from base64 import b64decode
from pathlib import Path
from zipfile import ZipFile

import pytest
import yaml

from raftkv.classroom.exercise import lessons
from raftkv.classroom.project import starter
from raftkv.cli.main import main
from tests.classroom.test_exercises import HERE

WRONG = HERE / "wrong" / "02" / "votes_for_all.py"


def python_in(directory):
    """Put a ``python`` with raftkv's dependencies into a directory."""
    directory.mkdir(parents=True)
    (directory / "python").write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n', encoding="utf-8")
    (directory / "python").chmod(0o755)


def gradescope(tmp_path, flags, files, *, install=False):
    """Build the image and run a submission. Return results.json."""
    assert main(["grade", str(tmp_path / "kit"), "--kit", "gradescope", *flags]) == 0
    root = tmp_path / "autograder"
    with ZipFile(tmp_path / "kit" / "autograder.zip") as archive:
        archive.extractall(root / "source")
        for name in ("setup.sh", "run_autograder"):
            shutil.copy(root / "source" / name, root)
            (root / name).chmod(archive.getinfo(name).external_attr >> 16)
    environment = os.environ | {"AUTOGRADER": str(root)}
    subprocess.run(["bash", *["-n"] * (not install), root / "setup.sh"], env=environment, check=True)
    if not install:
        python_in(root / "source" / "venv" / "bin")
    (root / "submission").mkdir()
    (root / "submission_metadata.json").write_text('{"users": [{"id": 7}]}', encoding="utf-8")
    for name, text in files.items():
        (root / "submission" / name).write_text(text, encoding="utf-8")
    subprocess.run([root / "run_autograder"], cwd=root, env=environment, check=True)
    return json.loads((root / "results" / "results.json").read_text(encoding="utf-8"))


def classroom(tmp_path, flags, files, *, install=False):
    """Run the workflow's steps on a repository. Return what the reporter gets for each runner."""
    repository, output, tools = tmp_path / "repository", tmp_path / "output", tmp_path / "venv" / "bin"
    assert main(["grade", str(repository), "--kit", "classroom", *flags]) == 0
    for name, text in files.items():
        (repository / name).write_text(text, encoding="utf-8")
    workflow = yaml.safe_load((repository / ".github/workflows/classroom.yml").read_text(encoding="utf-8"))
    assert (workflow["name"], list(workflow["jobs"])) == ("Autograding Tests", ["run-autograding-tests"])
    *steps, reporter = workflow["jobs"]["run-autograding-tests"]["steps"]
    if install:
        subprocess.run([sys.executable, "-m", "venv", tools.parent], check=True)
    else:
        python_in(tools)
    environment = os.environ | {"RUNNER_TEMP": str(tmp_path), "GITHUB_OUTPUT": str(output)}
    environment["PATH"] = f"{tools}{os.pathsep}{environment['PATH']}"
    for step in (one for one in steps if "run" in one and (install or "pip install" not in one["run"])):
        subprocess.run(["bash", "-e", "-c", step["run"]], cwd=repository, env=environment, check=True)
    outputs = dict(line.split("=", 1) for line in output.read_text(encoding="utf-8").splitlines())
    results = {}
    for runner in reporter["with"]["runners"].split(","):
        value = re.fullmatch(
            r"\$\{\{ steps\.grade\.outputs\.(\S+) }}", reporter["env"][f"{runner.upper()}_RESULTS"]
        )
        results[runner] = json.loads(b64decode(outputs[value[1]]))
    return results


def test_gradescope_grades_right_wrong_and_missing_answers(tmp_path, long):
    files = {"ex00_tape.py": lessons()[0].solution.read_text("utf-8"), "ex2.py": WRONG.read_text("utf-8")}
    flags = ["--salt", "secret", *(f"--exercise={number}" for number in (0, 2, 6))]
    results = gradescope(tmp_path, flags, files, install=long)
    tests = [(one["score"], one["max_score"], one["status"]) for one in results["tests"]]
    assert (results["score"], tests) == (2, [(2, 2, "passed"), (0, 4, "failed"), (0, 3, "failed")])
    assert "Expected: grant_vote returns False" in results["tests"][1]["output"]
    assert "ex2.py is taken as ex02_vote.py" in results["output"]


def test_an_empty_submission_gets_no_points(tmp_path):
    assert gradescope(tmp_path, ["--exercise", "0"], {})["score"] == 0


def test_classroom_reports_each_exercise_of_the_template(tmp_path, long):
    files = {"ex00_tape.py": lessons()[0].solution.read_text("utf-8"), "json.py": "raise SystemExit"}
    results = classroom(tmp_path, ["--exercise", "0", "--exercise", "2"], files, install=long)
    right, stub = results["exercise-0"], results["exercise-2"]
    assert (right["version"], right["status"], right["max_score"], right["tests"][0]["score"]) == (
        1,
        "pass",
        2,
        2,
    )
    assert (stub["status"], stub["max_score"], stub["tests"][0]["score"]) == ("fail", 4, 0)
    assert "is not implemented yet" in stub["tests"][0]["message"]


def test_gradescope_builds_and_grades_the_project(tmp_path):
    flags = ["--build", "cp mine.py node.py", "--project", "python3 node.py", "--stage", "1"]
    results = gradescope(tmp_path, flags, {"mine.py": starter("python")})
    assert (results["score"], [one["status"] for one in results["tests"]]) == (1, ["passed"])


def test_a_failed_build_gets_no_points_out_of_the_same_maximum(tmp_path):
    flags = ["--build", "echo no compiler; false", "--project", "./node", "--stage", "1-2=5"]
    result = classroom(tmp_path, flags, {})["project"]
    assert (result["status"], result["max_score"], [one["score"] for one in result["tests"]]) == (
        "fail",
        10,
        [0, 0],
    )
    assert "no compiler" in result["tests"][0]["message"]


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--kit", "gradescope"], "either --exercise or --project"),
        (["--kit", "gradescope", "--exercise", "2", "--project", "./node"], "either --exercise or --project"),
        (["--kit", "gradescope", "--exercise", "99"], "can't be graded"),
        (["--kit", "gradescope", "--exercise", "2", "--build", "make"], "need --project"),
        (["--kit", "classroom", "--exercise", "2", "--salt", "secret"], "students could read"),
        (["--kit", "gradescope", "--project", "./node", "--stage", "99"], "give stages from 1"),
        (["--project", "./node"], "needs --kit"),
    ],
)
def test_a_kit_that_makes_no_sense_is_refused(flags, message, tmp_path, capsys):
    assert main(["grade", str(tmp_path / "kit"), *flags]) == 2
    assert message in capsys.readouterr().err and not (tmp_path / "kit").exists()


def test_a_kit_overwrites_nothing(tmp_path, capsys):
    (tmp_path / "ex02_vote.py").write_text("mine", encoding="utf-8")
    assert main(["grade", str(tmp_path), "--kit", "classroom", "--exercise", "2"]) == 2
    assert "already exists" in capsys.readouterr().err
    assert list(map(Path.read_bytes, tmp_path.iterdir())) == [b"mine"]
