"""Writes everything that Gradescope or GitHub Actions needs to grade an assignment.

A kit carries a wheel of this raftkv, so that the verdicts do not change during a course. The service installs
that, and runs ``raftkv.classroom.grading.autograder``.
"""

import json
import textwrap
from pathlib import Path

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.autograder import SALT_VARIABLE, Settings
from raftkv.classroom.grading.wheel import WHEEL_NAME, build_wheel, zip_archive
from raftkv.errors import ConfigError
from raftkv.platform import console

TOOLS = {"go": "golang-go", "javac": "default-jdk", "java": "default-jdk", "cargo": "cargo", "node": "nodejs"}
"""Ubuntu's packages for the programs that a project's commands may name. GitHub's runners have them all."""

SETUP = """\
#!/usr/bin/env bash
# Gradescope runs this once, when it builds the image. Add here whatever else the submissions need.
set -euo pipefail
cd "${{AUTOGRADER:-/autograder}}/source"
install() {{ apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y "$@"; }}
# The base image's Python is too old for raftkv, so uv downloads another.
python3 -c 'import ensurepip' || install python3-venv
python3 -m venv installer
installer/bin/python -m pip install uv
UV_PYTHON_INSTALL_DIR=$PWD/python installer/bin/uv venv --python 3.15 --seed venv
venv/bin/python -m pip install {wheel} pytest  # an answer may have tests of its own
{tools}"""

RUN = """\
#!/usr/bin/env bash
set -euo pipefail
cd "${AUTOGRADER:-/autograder}"
mkdir -p results
source/venv/bin/python -P -m raftkv.classroom.grading.autograder \\
    source/settings.json submission > results/results.json
"""

WORKFLOW = """\
# Grades each push. The job's summary has the points and the report of each failure.
name: Autograding Tests
on: [push, workflow_dispatch]
permissions:
  contents: read
jobs:
  run-autograding-tests:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Install raftkv
        run: python -P -m pip install .github/{wheel} pytest
      - name: Grade
        env:
          {salt}: ${{{{ secrets.{salt} }}}}
        run: >-
          python -P -m raftkv.classroom.grading.autograder .github/settings.json .
          >> "$GITHUB_STEP_SUMMARY"
"""

README = """\
# Raft assignment

You need Python 3.15 or newer. Clone this repository, and install raftkv from it:

    python3 -m venv ../raftkv-env
    source ../raftkv-env/bin/activate
    pip install .github/{wheel}

In each new terminal, repeat the second line. On Windows, the first two lines are `py -m venv ..\\raftkv-env`
and `..\\raftkv-env\\Scripts\\activate`. With uv, `uv tool install .github/{wheel}` replaces all three.

{tasks}

Commit and push your work. Each push is graded; the points are under *Actions*, in the run's summary.
"""

FROM_BROWSER = "If you work in a browser instead, add its download `raftkv-answers.zip` to this repository."

NEXT_STEP = {
    "gradescope": "Upload the file under Configure Autograder, with the base image Ubuntu 22.04 or later.",
    "classroom": "Push the directory to GitHub as a template repository. For hidden schedules, set the\n"
    f"Actions secret {SALT_VARIABLE} for the organization that owns the students' repositories: a copy\n"
    "of a template has none of its secrets. On GitHub Free, private repositories do not get an\n"
    "organization's secrets, so set it in each of them.",
}


def write_kit(settings: Settings, directory: Path) -> list[Path]:
    """Write a kit into a directory and return its files. Raises ConfigError if one of them exists."""
    contents = _gradescope(settings) if settings.service == "gradescope" else _workflow(settings)
    if any(file.stem.upper() == "README" for file in directory.glob("*")):  # the teacher's own
        contents.pop("README.md", None)
    files = {directory / name: content for name, content in contents.items()}
    if existing := [file for file in files if file.exists()]:
        raise ConfigError(f"{existing[0]} already exists; remove it, or name another directory")
    try:
        for file, content in files.items():
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
    except OSError as error:
        raise ConfigError(f"cannot write to {directory}: {error.strerror}") from None
    return list(files)


def _gradescope(settings: Settings) -> dict[str, bytes]:
    """Return Gradescope's archive. Its setup script installs the tools that the project's commands name."""
    words = f"{settings.build} {settings.node}".split()
    tools = "".join(
        f"command -v {word} || install {package}\n" for word, package in TOOLS.items() if word in words
    )
    scripts = {"setup.sh": SETUP.format(tools=tools, wheel=WHEEL_NAME), "run_autograder": RUN}
    files = {name: text.encode() for name, text in scripts.items()} | _grader(settings)
    return {"autograder.zip": zip_archive(files, executables=scripts)}


def _workflow(settings: Settings) -> dict[str, bytes]:
    files = {
        ".github/workflows/classroom.yml": WORKFLOW.format(salt=SALT_VARIABLE, wheel=WHEEL_NAME).encode(),
        **{f".github/{name}": content for name, content in _grader(settings).items()},
    }
    tasks = []
    for lesson in (lessons()[number] for number in settings.exercises):
        files |= {f"{lesson.name}.py": lesson.stub.read_bytes(), f"{lesson.name}.md": lesson.text.encode()}
        tasks.append(
            f"- Read [the task]({lesson.name}.md), fill in `{lesson.name}.py`, and run "
            f"`raftkv learn check {lesson.number}`."
        )
    text = "\n".join([*tasks, "", FROM_BROWSER]) if tasks else _project_task(settings)
    return files | {"README.md": README.format(wheel=WHEEL_NAME, tasks=text).encode()}


def _project_task(settings: Settings) -> str:
    stages = [f"--stage={one}" for one in settings.stages]
    check = console.join(["raftkv", "learn", "project", "--node", settings.node, *stages])
    commands = textwrap.indent(f"{settings.build}\n{check}".strip(), "    ")
    return f"`raftkv learn project` prints the task. Check your node with:\n\n{commands}"


def _grader(settings: Settings) -> dict[str, bytes]:
    return {WHEEL_NAME: build_wheel(), "settings.json": json.dumps(settings._asdict()).encode()}
