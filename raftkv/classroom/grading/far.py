"""Proxies through which the grader uses objects in the sandboxed submission.

The supervisor and the worker run the same scripts, so requests are never sent. The worker executes each call
and streams the response, and the supervisor's identical call consumes that response.

The module has three parts: generic proxies (``RemoteObject``), the delta encoding of a core's status, and the
two ends of a remote core (``CoreEndpoint`` in the worker, ``RemoteCore`` in both).
"""

import re
import sys
from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Any, Protocol

from raftkv.classroom.claims import CONTRACT, PURE, Claim
from raftkv.classroom.grading.values import unpack
from raftkv.classroom.script import Broken
from raftkv.errors import RaftKvError

VALID_RESPONSE = Claim("speaks", CONTRACT, "The submission's process sends a valid response to each request.")

MALFORMED = "the response is malformed"
EXERCISES = "raftkv.classroom.exercises."

MAX_TEXT_CHARACTERS = 400
"""Characters kept of each string in a failure from the sandbox. The rest is truncated."""

ADDRESS = re.compile(r" at 0x[0-9a-f]+")
"""Matches the memory address in a ``repr``, which differs between runs."""


def can_be_raised(kind: type[BaseException]) -> bool:
    """Return whether a student's method may raise this type: an exercise's exception or a raftkv error."""
    return kind.__module__.startswith(EXERCISES) or issubclass(kind, RaftKvError)


class Handles:
    """Registry of the harness objects that are passed to the student's code, which may call their methods.

    Both processes register the same objects in the same order, so a number identifies each. The worker
    reports a call and executes it immediately; the supervisor executes it when it reads the report. Only
    public methods can be called.
    """

    def __init__(self) -> None:
        self._objects: list[Any] = []

    def register(self, argument: Any) -> int | None:
        """Register an argument and return its handle, or None if it is a plain value."""
        if not type(argument).__module__.startswith(EXERCISES) or isinstance(argument, tuple | Enum):
            return None
        for number, one in enumerate(self._objects):
            if one is argument:
                return number
        self._objects.append(argument)
        return len(self._objects) - 1

    def call(self, number: int, method: str, arguments: tuple[Any, ...]) -> None:
        """Repeat a call that was made in the sandbox. Expected exceptions were raised there too."""
        if method.startswith("_"):
            raise Broken(VALID_RESPONSE, MALFORMED)
        try:
            getattr(self._objects[number], method)(*arguments)
        except BaseException as error:
            if not can_be_raised(type(error)):
                raise


class Channel(Protocol):
    """The source of responses for a ``RemoteObject``."""

    released: list[int]
    """Numbers of the remote objects whose proxies were garbage-collected."""

    def ask(self, verb: str, number: int, *rest: Any) -> Any:
        """Run a request on object ``number``. Raises Broken for a failure or a malformed response."""


def decode_response(data: bytes) -> tuple[Any, ...]:
    """Decode a response into a tuple of its kind and its fields. Raises Broken if it is malformed."""
    try:
        response = unpack(data)
    except Exception as error:
        raise Broken(VALID_RESPONSE, MALFORMED) from error
    if type(response) is not tuple or not response:
        raise Broken(VALID_RESPONSE, MALFORMED)
    return response


def value_of(response: tuple[Any, ...]) -> Any:
    """Return the value of a response, or raise the error that it reports."""
    kind, *rest = response
    match kind, rest:
        case "ok", [value]:
            return value
        case "wrong", [str(), str(), str(), str(), str()]:
            name, section, text, detail, place = (ADDRESS.sub("", one)[:MAX_TEXT_CHARACTERS] for one in rest)
            raise Broken(Claim(name, section, text), detail.removesuffix("."), place)
        case "raised", [str(name), str(text)]:
            raise _raised(name, text)
        case "forbidden", [str(what)]:
            raise Broken(PURE, f"it attempted a forbidden action: {what:.100}")
    raise Broken(VALID_RESPONSE, MALFORMED)


def _raised(name: str, text: str) -> BaseException:
    """Rebuild an exception from the sandbox. Return Broken if its type is not an allowed one."""
    module, _, kind = name.partition(":")
    found = getattr(sys.modules.get(module), kind, None)
    if not isinstance(found, type) or not issubclass(found, BaseException) or not can_be_raised(found):
        return Broken(VALID_RESPONSE, MALFORMED)
    error = found.__new__(found)
    error.args = (text,)
    return error


class RemoteObject:
    """Proxy for an object in the sandbox. It forwards calls, attribute reads and attribute writes."""

    def __init__(self, channel: Channel, number: int) -> None:
        vars(self).update(_channel=channel, _number=number, _methods={})

    def __del__(self) -> None:
        self._channel.released.append(self._number)

    def __call__(self, *arguments: Any) -> "RemoteObject":
        """Instantiate the remote class and return a proxy for the instance."""
        return RemoteObject(self._channel, self._channel.ask("make", self._number, *arguments))

    def __getattr__(self, name: str) -> Any:
        if name in self._methods:
            return self._methods[name]
        is_method, value = self._channel.ask("get", self._number, name)
        if not is_method:
            return value
        call: Callable[..., Any] = partial(self._channel.ask, "call", self._number, name)
        self._methods[name] = call
        return call

    def __setattr__(self, name: str, value: Any) -> None:
        self._channel.ask("set", self._number, name, value)
