"""The entry point of the page's Web Worker: ``calls.call``, without what a reader's earlier code has changed.

One Python serves all calls of a page, because a new one takes seconds to start. But an answer can assign to a
base class or a module, which must affect neither the next verdict nor the chapters.
"""

import json
import sys
from types import ModuleType
from typing import Any

from raftkv.classroom.allowed_modules import ALLOWED_MODULES
from raftkv.classroom.exercise import lessons
from raftkv.classroom.site import calls
from raftkv.classroom.site.limits import within_limits
from raftkv.errors import ConfigError


class Namespaces:
    """Copy of the names in raftkv's modules and classes, and in the modules that an answer may import."""

    def __init__(self) -> None:
        names = [name for name in sys.modules if name.startswith("raftkv.")]
        classes = [
            one
            for name in names
            for one in vars(sys.modules[name]).values()
            if isinstance(one, type) and one.__module__ == name
        ]
        modules = [
            sys.modules[name] for name in (*names, "builtins", *ALLOWED_MODULES) if name in sys.modules
        ]
        self._copies = [(owner, dict(vars(owner))) for owner in (*modules, *classes)]

    def restore(self) -> None:
        """Undo each assignment and deletion since the copy was made. Imported submodules stay."""
        for owner, copy in self._copies:
            now = vars(owner)
            for name in now.keys() - copy.keys():
                if not isinstance(now[name], ModuleType):
                    delattr(owner, name)
            for name, value in copy.items():
                if name not in now or now[name] is not value:
                    setattr(owner, name, value)


class Worker:
    """Runner of the page's calls. An answer's changes end with its check, or its run in the playground."""

    def __init__(self) -> None:
        self._before_answer: Namespaces | None = None
        self._playing: dict[str, Any] | None = None  # the answer whose changes are in effect

    def call(self, name: str, arguments: str) -> str:
        """Call a function as ``calls.call`` does. A limit of the page's Python is an ``error`` too."""
        values = json.loads(arguments)
        code = _readers_code(name, values)
        try:
            if code is None:
                return self._call(name, values, runs_readers_code=False)
            with within_limits(*code) as limits:
                response = self._call(name, values, runs_readers_code=True)
        except ConfigError as error:
            return json.dumps({"error": str(error)})
        return json.dumps({"error": str(limits[0])}) if limits and _blames_code(response) else response

    def _call(self, name: str, values: list[Any], *, runs_readers_code: bool) -> str:
        answer = values[0] if name == "play" and isinstance(values[0], dict) else None
        if answer and answer == self._playing and not values[2].get("restart"):
            return calls.call(name, json.dumps(values))
        if self._before_answer is not None:
            self._before_answer.restore()
        self._before_answer, self._playing = None, answer
        if answer:
            calls.prepare(answer["number"])
            values[2]["restart"] = True  # which loads the answer again
        elif name == "check":
            calls.prepare(values[0])
        if runs_readers_code:
            self._before_answer = Namespaces()
        return calls.call(name, json.dumps(values))


def _blames_code(response: str) -> bool:
    """Return whether a call has found a reader's answer or repair wrong."""
    match json.loads(response):
        case {"result": {"right": False} | {"verdict": "error" | "broken"}}:
            return True
    return False


def _readers_code(name: str, values: list[Any]) -> tuple[str, str] | None:
    """Return the reader's source that a call runs, if any, and the name of its file."""
    match name, values:
        case ("check", [number, source, _]) | ("play", [{"number": number, "source": source}, *_]):
            return source, f"{lessons()[number].name}.py"
        case "programs", [_, "judge", _, source]:
            return source, "<program>"  # as in ``programs.source``, which may not be installed yet
    return None


call = Worker().call
