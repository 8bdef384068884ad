"""The student's working directory: one file per started exercise, and the progress in ``learn.json``."""

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Any

from raftkv.classroom.exercise import Lesson, lessons
from raftkv.errors import ConfigError
from raftkv.lab.cluster.errors import command_hint
from raftkv.text.files import decode_unicode


class Workspace:
    """The directory in which a student works."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._progress_file = directory / "learn.json"

    def file(self, lesson: Lesson) -> Path:
        """Return the path of the answer to an exercise, whether or not it exists."""
        return self._directory / f"{lesson.name}.py"

    def lesson_named(self, word: str) -> Lesson:
        """Return the exercise that has this number, or this file in the directory, or raise ConfigError."""
        with suppress(ValueError, KeyError):
            return lessons()[int(word)]
        path = Path(word)
        lesson = next((one for one in lessons().values() if self.file(one).name == path.name), None)
        if lesson is None:
            raise ConfigError(
                f"there is no exercise {word}: give its number, or its file under the original name, "
                f"as in 2 or ex02_vote.py; see {command_hint('learn list')}"
            )
        if os.path.realpath(path.parent) != os.path.realpath(self._directory):
            raise ConfigError(
                f"{word} is not in the current directory, where learn keeps your answers and your progress; "
                f"change to {path.parent} first"
            )
        return lesson

    def begun(self, lesson: Lesson) -> Path:
        """Return the path of the answer. Raises ConfigError if the exercise was not started."""
        file = self.file(lesson)
        if not file.is_file():
            raise ConfigError(
                f"there is no {file}: start the exercise with {command_hint(f'learn start {lesson.number}')}"
            )
        return file

    def start(self, lesson: Lesson) -> Path:
        """Copy an exercise's stub into the directory. Raises ConfigError if an answer already exists."""
        file = self.file(lesson)
        if file.exists():
            raise ConfigError(
                f"{file} already exists; to start over, run {command_hint(f'learn reset {lesson.number}')}"
            )
        stub = lesson.stub.read_text(encoding="utf-8")
        file.write_text(stub.replace("``raftkv learn", f"``{command_hint('learn')}"), encoding="utf-8")
        self.outdate_pass(lesson)
        return file

    def reset(self, lesson: Lesson) -> Path:
        """Replace the answer with a fresh stub, and return the path of the backup.

        The previous backup becomes the last of the ``older_backups``.
        """
        file = self.begun(lesson)
        backup = file.with_suffix(".py.old")
        if backup.exists():
            number = max(self.older_backups(lesson), default=0) + 1
            backup.rename(f"{backup}.{number}")
        file.replace(backup)
        self.start(lesson)
        return backup

    def older_backups(self, lesson: Lesson) -> dict[int, Path]:
        """Return the files ``NAME.py.old.1``, ``NAME.py.old.2``, ... by their numbers. 1 is the oldest."""
        paths = self._directory.glob(f"{lesson.name}.py.old.*")
        return {int(path.suffix[1:]): path for path in paths if path.suffix[1:].isdecimal()}

    def note(self, lesson: Lesson, **fields: Any) -> None:
        """Update an exercise's fields in ``learn.json``."""
        progress = self._read()
        progress.setdefault(lesson.name, {}).update(fields)
        self._progress_file.write_text(
            json.dumps(progress, indent=2, sort_keys=True) + "\n", encoding="utf-8"
        )

    def outdate_pass(self, lesson: Lesson) -> None:
        """Record that an earlier pass does not hold for the current answer. It still unlocks the solution."""
        if self.noted(lesson, "passed"):
            self.note(lesson, outdated=True)

    def noted(self, lesson: Lesson, field: str) -> int:
        """Return a numeric field of an exercise from ``learn.json``, or 0 if it is not set."""
        value = self._read().get(lesson.name, {}).get(field, 0)
        try:
            return int(value)
        except TypeError, ValueError:
            raise self._damaged(f"the field {field} of {lesson.name} is not a number") from None

    def with_twist(self, lesson: Lesson) -> Lesson:
        """Return the exercise with the twist that ``learn.json`` records for it, if any."""
        return lesson.twisted(self._read().get(lesson.name, {}).get("twist", ""))

    def state(self, lesson: Lesson) -> str:
        """Return the progress of an exercise: "passed", "begun" or ""."""
        if self.noted(lesson, "passed") and not self.noted(lesson, "outdated"):
            return "passed"
        return "begun" if self.file(lesson).exists() else ""

    def _read(self) -> dict[str, dict[str, Any]]:
        """Return the fields of each exercise. Raises ConfigError if ``learn.json`` is damaged."""
        if not self._progress_file.exists():
            return {}
        try:
            return _parse_progress(decode_unicode(self._progress_file.read_bytes()))
        except ValueError as error:
            raise self._damaged(str(error)) from None

    def _damaged(self, cause: str) -> ConfigError:
        return ConfigError(
            f"cannot read {self._progress_file}: {cause}. Repair it, or delete it. It holds only your "
            "progress and your choice of a twist, not your answers"
        )


def _parse_progress(text: str) -> dict[str, dict[str, Any]]:
    """Parse the text of ``learn.json``. Raises ValueError with the cause."""
    if not text.strip():
        raise ValueError("the file is empty")
    if re.search(r"^<{7} ", text, re.M):
        raise ValueError("it has the markers of a merge conflict")
    progress = json.loads(text)
    if not isinstance(progress, dict):
        raise ValueError("it is not a JSON object")
    for lesson in lessons().values():
        if not isinstance(progress.get(lesson.name, {}), dict):
            raise ValueError(f"the value of {lesson.name} is not a JSON object")
    return progress
