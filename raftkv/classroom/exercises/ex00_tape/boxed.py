"""The sandbox side of exercise 0. It reads the student's answers and must not contain the right ones."""

from raftkv.classroom.answer import Answer


class Witness:
    """Looks up the answers in a student's file."""

    def __init__(self, answer: Answer) -> None:
        self._given = vars(answer.module)

    def __call__(self, name: str) -> object:
        """Return the named answer, None if it is not filled in, or False if it is not a string."""
        given = self._given.get(name, ...)
        if given is ...:
            return None
        return isinstance(given, str) and given
