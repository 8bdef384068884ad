"""Finds the line of a student's file that produced a wrong value."""

import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any

from raftkv.classroom.spec.methods import act, look
from raftkv.classroom.spec.states import RESULT

ATTRIBUTES = {
    "role": "role",
    "currentTerm": "current_term",
    "votedFor": "voted_for",
    "leader": "leader",
    "commitIndex": "commit_index",
    "the log": "log",
    "the first index": "log",
    "the snapshot": "snapshot",
    "matchIndex": "match_index",
    "nextIndex": "next_index",
    **dict.fromkeys(("sent", "success", "the reply's index"), "_outbox"),
}
"""The attribute that holds each observed value in raftkv's base classes. Other cores have ``status()``."""

RETURNED = RESULT, "voteGranted"
"""The observed values that a method returns."""

FIELDS = {
    "currentTerm": ("term_grows",),
    "votedFor": ("vote_stays",),
    "role": ("one_leader_a_term", "leader_has_majority"),
    "the log": ("leader_appends_only", "log_matching", "log_is_ordered", "committed_stays"),
    "commitIndex": ("commit_grows", "commit_own_term", "committed_is_on_majority", "committed_is_the_same"),
    "matchIndex": ("match_is_durable", "match_begins_at_zero", "match_grows"),
}
"""The invariants that are about each value."""


def field_of(invariant: str) -> str:
    """Return the value that an invariant is about, or ""."""
    return next((field for field, names in FIELDS.items() if invariant in names), "")


class Blame:
    """Context manager that follows the student's code line by line, and notes where ``field`` changes.

    ``place`` is the last line that changed it, as ``file.py:12 method``, or "" if none did. For a value
    in ``RETURNED`` it is the line at which ``method`` returned. With ``node_id``, changes on the other
    servers of a cluster do not count. If ``method`` counts votes, a change in ``become_leader`` is blamed on
    the line that decided to call it.
    """

    def __init__(self, path: Path, field: str, method: str = "", node_id: int | None = None) -> None:
        self._node_id = node_id
        # The method whose return statement is to blame, if the field is a result.
        self._returns = method if field in RETURNED else ""
        self._skipped = "become_leader" if method == "on_vote_reply" else ""
        self._file = str(path)
        self._name = path.name
        self._field = field
        self._frames: list[FrameType] = []  # the student's calls that are running, outermost first
        self._subject: Any = None  # the ``self`` of the outermost one
        # The field's last known value, the line that is running, and the line to blame.
        self._value = self._line = self.place = ""

    def __enter__(self) -> Blame:
        self._before = sys.gettrace()
        sys.settrace(self._on_call)
        return self

    def __exit__(self, *error: object) -> None:
        sys.settrace(self._before)

    def _on_call(self, frame: FrameType, event: str, value: object) -> Callable[..., Any] | None:
        """Start to follow a call if it is one of the student's functions (see ``sys.settrace``)."""
        code = frame.f_code
        if code is act.__code__:  # the call under test begins, so earlier changes do not count
            self.place = ""
        is_lambda_or_comprehension = code.co_name.startswith("<")
        if code.co_filename != self._file or is_lambda_or_comprehension or code.co_name == self._skipped:
            return None
        if not self._frames:  # the subject is the ``self`` of the outermost call
            self._subject = frame.f_locals.get(code.co_varnames[0]) if code.co_argcount else None
            self._value = self._read()
        self._frames.append(frame)
        return self._on_line

    def _on_line(self, frame: FrameType, event: str, value: object) -> Callable[..., Any]:
        """Blame the line that has just run if it changed the field, and note the line that runs next.

        This is a local trace function: it is called before each line runs, so ``_line`` is still the previous
        one.
        """
        now = self._read()
        if now != self._value and not self._is_another_server():
            self._value, self.place = now, self._line
        if event == "return":
            self._frames.pop()
            if self._frames:
                frame = self._frames[-1]  # the caller's line goes on
            elif frame.f_code.co_name == self._returns:  # the wrong value is this method's result
                self.place = self._line
        self._line = f"{self._name}:{frame.f_lineno} {frame.f_code.co_name}"
        return self._on_line

    def _is_another_server(self) -> bool:
        with suppress(Exception):  # the subject may be no core, or be inconsistent between two lines
            return self._node_id not in (None, self._subject.status().node_id)
        return False

    def _read(self) -> str:
        """Return the field's present value as text, or its last known one if it cannot be read now."""
        attribute = ATTRIBUTES.get(self._field)
        if attribute is None:
            return ""
        # ``_subject`` is the student's object. On raftkv's base classes, read the attribute directly.
        has_our_base_class = hasattr(self._subject, "_emit")
        if has_our_base_class and hasattr(self._subject, attribute):
            return repr(getattr(self._subject, attribute))
        with suppress(Exception):  # a core is not consistent between two of its lines
            return repr(look(self._subject.status())[self._field])
        return self._value
