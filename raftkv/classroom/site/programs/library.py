"""The names that a program starts with, and the modules that it may import.

The search runs a program many times, and needs the same behaviour each time. So time comes from the
scheduler, and random numbers from a generator with a seed for each start of each program.
"""

import builtins
import datetime
import logging
import math
import os
import sys
from base64 import urlsafe_b64encode
from collections.abc import Awaitable
from contextlib import suppress
from functools import cached_property
from random import Random
from types import SimpleNamespace
from typing import Any
from uuid import UUID

from raftkv.classroom.site.programs.client import ClientProcess, ScheduledClient
from raftkv.classroom.site.programs.process import Killed, Process, TimedOut, Wait, always, never
from raftkv.classroom.site.programs.source import Unsupported
from raftkv.client import compare, errors, ops
from raftkv.client.arguments import duration
from raftkv.errors import RaftKvError

SCHEDULED_MODULES = ("asyncio", "datetime", "logging", "os", "random", "secrets", "time", "uuid")
"""The modules of which each process gets a version of its own: the attributes of ``Library``."""

REFUSED_MODULES = (
    *("_thread", "asyncio", "concurrent", "http", "multiprocessing", "queue", "sched", "select"),
    *("selectors", "signal", "socket", "ssl", "subprocess", "threading"),
)
"""The standard modules that would wait, or start something, without the scheduler."""

NAMES = {
    "compare": compare,
    "ops": ops,
    "suppress": suppress,
    **{
        name: value
        for name, value in vars(errors).items()
        if isinstance(value, type) and issubclass(value, RaftKvError)
    },
}
"""The names that every program has without an import, besides ``client``, ``asyncio`` and ``uuid4``."""


class _Module(SimpleNamespace):
    """Stands for a module, and names what it has if a program asks for anything else."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        offered = ", ".join(one for one in vars(self) if not one.startswith("_"))
        raise Unsupported(f"this page has no {self.__name__}.{name}; of {self.__name__} it has {offered}")


class _Event:
    """``asyncio.Event`` for a program with one task."""

    def __init__(self) -> None:
        self._is_set = False

    def set(self) -> None:
        self._is_set = True

    def clear(self) -> None:
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self) -> bool:
        await Wait(self.is_set, "")
        return True


class _Timeout:
    """``asyncio.timeout``. It can end only a wait, since a call that the scheduler holds takes no time."""

    def __init__(self, process: Process, seconds: float | None) -> None:
        self._process = process
        self._seconds = math.inf if seconds is None else seconds

    async def __aenter__(self) -> None:
        self._process.timeouts.append(self._process.etcd.now + self._seconds)

    async def __aexit__(self, _kind: object, error: object, _trace: object) -> None:
        self._process.timeouts.pop()
        if isinstance(error, TimedOut) and error.depth == len(self._process.timeouts):
            raise TimeoutError


class _Output(logging.Handler):
    """Passes what a program prints or logs on to the picture."""

    def __init__(self, process: Process) -> None:
        super().__init__()
        self._process = process

    def emit(self, record: logging.LogRecord) -> None:
        error = f" ({record.exc_info[1]!r})" if record.exc_info else ""
        _write(self._process, "logs", f"{record.levelname}: {record.getMessage()}{error}")


def _write(process: Process, verb: str, text: str) -> None:
    process.output.append(text)
    process.tell("output", verb, text)


class Library:
    """The modules of one process."""

    def __init__(self, process: ClientProcess) -> None:
        self._process = process

    def names(self) -> dict[str, Any]:
        """Return the global names with which the program starts."""
        return NAMES | {
            "__name__": "builtins",  # dataclasses look this module up, so it must exist
            "__builtins__": vars(builtins) | {"__import__": self._import, "print": self._print},
            "client": ScheduledClient(self._process),
            "asyncio": self.asyncio,
            "uuid4": self._uuid4,
        }

    def _import(self, name: str, *arguments: Any, **options: Any) -> Any:
        """Import a module for the program. The further arguments are globals, locals, fromlist and level."""
        fromlist = arguments[2] if len(arguments) > 2 else None
        if fromlist == []:  # no import statement passes a list; Python itself does, as when it has to warn
            return builtins.__import__(name, *arguments, **options)
        package = name.partition(".")[0]
        if (bound := name if fromlist else package) in SCHEDULED_MODULES:  # `import os.path` binds os
            return getattr(self, bound)
        if package in REFUSED_MODULES or package not in (*sys.stdlib_module_names, "raftkv"):
            raise Unsupported(
                f"this page cannot import {name}; it has raftkv.client, and the standard modules that need "
                "no network, thread or process"
            )
        return builtins.__import__(name, *arguments, **options)

    @cached_property
    def asyncio(self) -> _Module:
        """The part of asyncio that needs no second task."""
        return _Module(
            __name__="asyncio",
            sleep=self._sleep,
            timeout=lambda delay: _Timeout(self._process, delay),
            wait_for=self._wait_for,
            Event=_Event,
            TimeoutError=TimeoutError,
            CancelledError=Killed,
        )

    @cached_property
    def random(self) -> Random:
        """A generator with the functions of the module ``random``."""
        self._process.note(self._process.generation)  # from here on, it differs from its earlier starts
        return Random(f"{self._process.name} {self._process.generation}")

    @property
    def time(self) -> _Module:
        """The scheduler's clock."""
        in_seconds = dict.fromkeys(("time", "monotonic", "perf_counter"), self._now)
        in_nanoseconds = {f"{name}_ns": lambda: int(self._now() * 1e9) for name in in_seconds}
        return _Module(__name__="time", **in_seconds, **in_nanoseconds)

    @cached_property
    def datetime(self) -> _Module:
        """The real module, with the scheduler's clock."""
        now = classmethod(lambda cls, tz=None: cls.fromtimestamp(self._now(), tz))
        scheduled = type("datetime", (datetime.datetime,), {"now": now})
        return _Module(**vars(datetime) | {"datetime": scheduled})

    @cached_property
    def logging(self) -> _Module:
        """The real module, with loggers of its own. They show every level, unless the program sets one."""
        root = logging.RootLogger(logging.DEBUG)
        root.manager = logging.Manager(root)
        root.addHandler(_Output(self._process))
        functions = ("debug", "info", "warning", "error", "exception", "critical", "log")
        own = {name: getattr(root, name) for name in functions} | {
            "root": root,
            "getLogger": lambda name=None: root.manager.getLogger(name) if name else root,
            "basicConfig": lambda level=logging.DEBUG, **_: root.setLevel(level),
        }
        return _Module(**vars(logging) | own)

    @property
    def os(self) -> _Module:
        """The real module, with random bytes from ``random``."""
        return _Module(**vars(os) | {"urandom": self.random.randbytes})

    @property
    def secrets(self) -> _Module:
        """Tokens from ``random``."""
        random = self.random
        return _Module(
            __name__="secrets",
            choice=random.choice,
            randbelow=random.randrange,
            randbits=random.getrandbits,
            token_bytes=lambda nbytes=32: random.randbytes(nbytes),
            token_hex=lambda nbytes=32: random.randbytes(nbytes).hex(),
            token_urlsafe=lambda nbytes=32: urlsafe_b64encode(random.randbytes(nbytes)).decode().rstrip("="),
        )

    @property
    def uuid(self) -> _Module:
        """Random ids."""
        return _Module(__name__="uuid", uuid4=self._uuid4, UUID=UUID)

    def _print(self, *values: object, sep: str | None = None, **_: object) -> None:
        _write(self._process, "prints", (" " if sep is None else sep).join(map(str, values)))

    def _now(self) -> float:
        self._process.note(self._process.etcd.now)
        return self._process.etcd.now

    def _uuid4(self) -> UUID:
        return UUID(int=self.random.getrandbits(128), version=4)

    async def _sleep(self, delay: float, result: object = None) -> object:
        """``asyncio.sleep``: a wait that only its own timeout ends, unless the delay is 0."""
        seconds = duration("delay", max(delay, 0))
        with suppress(TimeoutError):
            await Wait(never if seconds else always, "time to pass", self._process.etcd.now + seconds)
        return result

    async def _wait_for(self, work: Awaitable[Any], timeout: float | None) -> Any:  # noqa: ASYNC109
        async with _Timeout(self._process, timeout):
            return await work
