"""The student's working directory: one file per started exercise, and the progress in ``learn.json``."""

import json
from pathlib import Path
from typing import Any

from raftkv.classroom.exercise import Lesson
from raftkv.errors import ConfigError
from raftkv.lab.cluster.errors import verb


class Desk:
    """The directory in which a student works."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._notes = folder / "learn.json"

    def file(self, lesson: Lesson) -> Path:
        """Return the path of the answer to an exercise, whether or not it exists."""
        return self._folder / f"{lesson.name}.py"

    def begun(self, lesson: Lesson) -> Path:
        """Return the path of the answer. Raises ConfigError if the exercise was not started."""
        file = self.file(lesson)
        if not file.is_file():
            raise ConfigError(
                f"there is no {file}: start the exercise with {verb(f'learn start {lesson.number}')}"
            )
        return file

    def start(self, lesson: Lesson) -> Path:
        """Copy an exercise's stub into the directory. Raises ConfigError if an answer already exists."""
        file = self.file(lesson)
        if file.exists():
            raise ConfigError(
                f"{file} already exists; to start over, run {verb(f'learn reset {lesson.number}')}"
            )
        stub = lesson.stub.read_text(encoding="utf-8")
        file.write_text(stub.replace("``raftkv learn", f"``{verb('learn')}"), encoding="utf-8")
        return file

    def reset(self, lesson: Lesson) -> Path:
        """Replace the answer with a fresh stub, and return the path of the backup."""
        file = self.begun(lesson)
        kept = file.with_suffix(".py.old")
        file.replace(kept)
        self.start(lesson)
        return kept

    def note(self, lesson: Lesson, **news: Any) -> None:
        """Update an exercise's fields in ``learn.json``."""
        notes = self._read()
        notes.setdefault(lesson.name, {}).update(news)
        self._notes.write_text(json.dumps(notes, indent=2, sort_keys=True) + "\n", encoding="utf-8")

    def noted(self, lesson: Lesson, what: str) -> int:
        """Return a numeric field of an exercise from ``learn.json``, or 0 if it is not set."""
        return int(self._read().get(lesson.name, {}).get(what, 0))

    def with_twist(self, lesson: Lesson) -> Lesson:
        """Return the exercise with the twist that ``learn.json`` records for it, if any."""
        return lesson.twisted(self._read().get(lesson.name, {}).get("twist", ""))

    def state(self, lesson: Lesson) -> str:
        """Return the progress of an exercise: "passed", "begun" or ""."""
        if self.noted(lesson, "passed"):
            return "passed"
        return "begun" if self.file(lesson).exists() else ""

    def _read(self) -> dict[str, dict[str, Any]]:
        if not self._notes.exists():
            return {}
        notes: dict[str, dict[str, Any]] = json.loads(self._notes.read_text(encoding="utf-8"))
        return notes
