"""An exercise's title, task and duration, without the import that would dominate ``learn list``."""

import ast
from typing import NamedTuple

from raftkv.classroom.exercise import Lesson


class Outline(NamedTuple):
    """The first fields of an ``Exercise``."""

    title: str
    seam: str
    minutes: int


def outline_of(lesson: Lesson) -> Outline:
    """Read the outline from the exercise's source. Import the exercise only if that has no literals there."""
    for statement in ast.parse((lesson.folder / "__init__.py").read_bytes()).body:
        match statement:
            case ast.Assign([ast.Name("EXERCISE")], ast.Call(_, [ast.Constant(str(title))], keywords)):
                given = {one.arg: one.value for one in keywords}
                match given.get("seam"), given.get("minutes"):
                    case ast.Constant(str(seam)), ast.Constant(int(minutes)):
                        return Outline(title, seam, minutes)
    return Outline(*lesson.exercise[:3])
