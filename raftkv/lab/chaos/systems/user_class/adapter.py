"""Loads a user's system class, validates it, and calls its methods without blocking the event loop."""

import asyncio
import inspect
import shutil
import socket
import threading
from annotationlib import Format
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from raftkv.errors import ConfigError
from raftkv.lab.chaos.custom import Node
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.user_classes import in_words, load_instance

SETUP_SECONDS = 120.0
"""Timeout in seconds of a set-up method. After it the run is aborted."""

MAX_EXTRA_PORTS, MAX_ELECTION_SECONDS = 16, 600

_METHODS = {"command": ("node",), "perform": ("node", "f", "key", "value"), "role": ("node",)}
_METHODS |= {"setup_node": ("node",), "setup_cluster": ("node",), "setup_data": ("node",)}
_REQUIRED = ("command", "perform")


class Adapter:
    """An instance of the class that ``--system`` names. Raises ``ConfigError`` if it is incomplete."""

    def __init__(self, name: str) -> None:
        inet_ntop = socket.inet_ntop
        self.user = load_instance("--system", name)
        socket.inet_ntop = inet_ntop  # importing PySyncObj replaces it with one that breaks psutil
        _file, _, self.name = name.rpartition(":")
        self.has_roles = hasattr(self.user, "role")
        self.extra_ports = int(self._number("extra_ports", (int,), MAX_EXTRA_PORTS))
        self.election_seconds = self._number("election_seconds", (int, float), MAX_ELECTION_SECONDS)
        self._jobs: SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = SimpleQueue()
        self._idle = threading.Semaphore(0)
        self._threads = 0
        self._check_methods(name)

    def _check_methods(self, name: str) -> None:
        """Raise ``ConfigError`` if a required method is missing, or any method has the wrong parameters."""
        for method, parameters in _METHODS.items():
            if method not in _REQUIRED and not hasattr(self.user, method):
                continue
            try:
                given = inspect.signature(getattr(self.user, method), annotation_format=Format.FORWARDREF)
                given.bind(*parameters)
            except AttributeError, TypeError:
                signature = f"{method}(self, {', '.join(parameters)})"
                raise ConfigError(f"--system {name}: {self.name} needs a method {signature}") from None

    def _number(self, name: str, types: tuple[type, ...], most: int) -> float:
        """Return an optional numeric attribute of the class. Raises ``ConfigError``."""
        value = getattr(self.user, name, 0)
        if type(value) not in types or not 0 <= value <= most:
            kind = "a number" if float in types else "an integer"
            raise ConfigError(f"{self.name}.{name} must be {kind} from 0 to {most}, not {value!r}")
        return float(value)

    def command(self, node: Node) -> list[str]:
        """Return a node's command line, with the program's full path. Raises ``ChaosError``."""
        try:
            words = self.user.command(node)
        except Exception as error:
            raise ChaosError(f"{self.name}.command failed: {in_words(error)}") from error
        if not isinstance(words, list | tuple) or not words:
            raise ChaosError(f"{self.name}.command must return a list of arguments, not {words!r}")
        program, *arguments = map(str, words)
        if (found := shutil.which(program)) is None:
            raise ChaosError(
                f"{self.name}.command: the program {program} was not found, or is not executable"
            )
        return [str(Path(found).absolute()), *arguments]

    async def hook(self, name: str, node: Node) -> None:
        """Call a set-up method, if the class has it. Raises ``ChaosError``."""
        try:
            if hasattr(self.user, name):
                await self.call(getattr(self.user, name), node, seconds=SETUP_SECONDS)
        except TimeoutError:
            raise ChaosError(
                f"{self.name}.{name} timed out for {node.name}; it has {SETUP_SECONDS:g} s"
            ) from None
        except Exception as error:
            raise ChaosError(f"{self.name}.{name} failed for {node.name}: {in_words(error)}") from error

    async def call(self, method: Callable[..., Any], *arguments: Any, seconds: float) -> Any:
        """Call a blocking or ``async`` method. Raises what it raises, and ``TimeoutError``.

        A blocking method runs in a daemon thread. With ``ThreadPoolExecutor``, one that never returned would
        keep the command from exiting.
        """
        async with asyncio.timeout(seconds):
            if inspect.iscoroutinefunction(method):
                return await method(*arguments)
            if not self._idle.acquire(blocking=False):  # all threads are busy
                threading.Thread(target=self._work, daemon=True).start()
                self._threads += 1
            future: Future[Any] = Future()
            self._jobs.put((future, partial(method, *arguments)))
            return await asyncio.wrap_future(future)

    def close(self) -> None:
        """Let the threads end."""
        for _ in range(self._threads):
            self._jobs.put(None)

    def _work(self) -> None:
        """Run jobs in this thread until ``close``, and report each result through its future."""
        while (job := self._jobs.get()) is not None:
            future, function = job
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function())
                except (SystemExit, StopIteration) as error:  # an asyncio future cannot carry these
                    future.set_exception(RuntimeError(in_words(error)))
                except Exception as error:  # noqa: BLE001  re-raised in the caller
                    future.set_exception(error)
            self._idle.release()
