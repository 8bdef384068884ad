"""The student's folder: a file for each exercise that was begun, and in ``learn.json`` what was reached."""

import json
from pathlib import Path
from typing import Any

from raftkv.classroom.exercise import Lesson
from raftkv.errors import ConfigError
from raftkv.lab.cluster.errors import verb


class Desk:
    """The folder that a student works in."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._notes = folder / "learn.json"

    def file(self, lesson: Lesson) -> Path:
        """Return where the answer to an exercise is, or will be."""
        return self._folder / f"{lesson.name}.py"

    def begun(self, lesson: Lesson) -> Path:
        """Return the file of an exercise. Raises ConfigError if it was not begun."""
        file = self.file(lesson)
        if not file.is_file():
            raise ConfigError(f"there is no {file}: begin with {verb(f'learn start {lesson.number}')}")
        return file

    def start(self, lesson: Lesson) -> Path:
        """Put the stub of an exercise into the folder. Raises ConfigError if there is an answer already."""
        file = self.file(lesson)
        if file.exists():
            raise ConfigError(f"{file} is there; {verb(f'learn reset {lesson.number}')} begins again")
        stub = lesson.stub.read_text(encoding="utf-8")
        file.write_text(stub.replace("``raftkv learn", f"``{verb('learn')}"), encoding="utf-8")
        return file

    def reset(self, lesson: Lesson) -> Path:
        """Begin an exercise again, and return where the answer so far is kept."""
        file = self.begun(lesson)
        kept = file.with_suffix(".py.old")
        file.replace(kept)
        self.start(lesson)
        return kept

    def note(self, lesson: Lesson, **news: Any) -> None:
        """Keep something about an exercise."""
        notes = self._read()
        notes.setdefault(lesson.name, {}).update(news)
        self._notes.write_text(json.dumps(notes, indent=2, sort_keys=True) + "\n", encoding="utf-8")

    def noted(self, lesson: Lesson, what: str) -> int:
        """Return a number that was kept about an exercise, 0 if there is none."""
        return int(self._read().get(lesson.name, {}).get(what, 0))

    def with_twist(self, lesson: Lesson) -> Lesson:
        """Return an exercise with the twist that was noted for it, if there is one."""
        return lesson.twisted(self._read().get(lesson.name, {}).get("twist", ""))

    def state(self, lesson: Lesson) -> str:
        """Return how far an exercise is, in a word."""
        if self.noted(lesson, "passed"):
            return "passed"
        return "begun" if self.file(lesson).exists() else ""

    def _read(self) -> dict[str, dict[str, Any]]:
        if not self._notes.exists():
            return {}
        notes: dict[str, dict[str, Any]] = json.loads(self._notes.read_text(encoding="utf-8"))
        return notes
