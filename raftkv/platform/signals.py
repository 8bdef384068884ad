"""Requests to stop: Ctrl-C, SIGTERM and SIGHUP.

Windows cannot send SIGTERM. There ``Process.terminate`` sets a named event, which a process that uses
``on_stop`` turns into that signal. Nor does Ctrl-C end a blocking call there; ``wait``, ``result`` and
``interruptible`` make up for that.
"""

import math
import os
import signal
import socket
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING

from raftkv.platform.clock import monotonic

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from concurrent.futures import Future

if sys.platform == "win32":
    from raftkv.platform import _windows


_WAKE_SECONDS = 0.1
"""Interval at which a waiting main thread runs its signal handlers.

On Unix too, a signal does not end a wait if it arrives just before it, or at another thread.
"""

_FROM_TERMINAL = [getattr(signal, name) for name in ("SIGHUP", "SIGBREAK") if hasattr(signal, name)]


def on_stop(loop: AbstractEventLoop, stop: Callable[[], object]) -> None:
    """From now on, call ``stop`` in the main thread's ``loop`` on Ctrl-C and on ``Process.terminate``."""
    if sys.platform != "win32":
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stop)
        return

    def handle(*_: object) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(stop)

    def wake() -> None:
        loop.call_later(_WAKE_SECONDS, wake)  # a signal does not interrupt select() on Windows

    for number in (signal.SIGTERM, signal.SIGINT, *_FROM_TERMINAL):
        signal.signal(number, handle)
    _listen_for_terminate()
    wake()


@cache
def _listen_for_terminate() -> None:
    if sys.platform == "win32" and (event := _windows.create_event(f"stop-{os.getpid()}")):

        def relay() -> None:
            while True:
                _windows.wait_for_event(event)
                signal.raise_signal(signal.SIGTERM)

        threading.Thread(target=relay, name="raftkv-stop", daemon=True).start()


def wait(until: Callable[[float | None], object], timeout: float | None = None) -> bool:
    """Return whether ``until(timeout)`` is true, as with ``Event.wait``, in a way that Ctrl-C interrupts."""
    if threading.current_thread() is not threading.main_thread():
        return bool(until(timeout))
    deadline = math.inf if timeout is None else monotonic() + timeout
    while (seconds := deadline - monotonic()) > _WAKE_SECONDS:
        if until(_WAKE_SECONDS):
            return True
    return bool(until(max(seconds, 0.0)))


def result[T](future: Future[T]) -> T:
    """Return ``future.result()``, in a way that Ctrl-C interrupts."""

    def is_done(seconds: float | None) -> bool:
        with suppress(TimeoutError):
            future.exception(seconds)
        return future.done()

    wait(is_done)
    return future.result()


def interruptible(connection: socket.socket) -> None:
    """Let Ctrl-C interrupt the main thread while it reads from this blocking socket."""
    if sys.platform == "win32" and threading.current_thread() is threading.main_thread():
        _connections_to_interrupt().add(connection)


@cache
def _connections_to_interrupt() -> weakref.WeakSet[socket.socket]:
    """Return a set of sockets that a thread shuts down on Ctrl-C, once KeyboardInterrupt is pending."""
    connections = weakref.WeakSet[socket.socket]()
    reader, writer = socket.socketpair()
    writer.setblocking(False)  # noqa: FBT003 - takes no keyword
    signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)

    def run() -> None:
        with reader, writer, suppress(OSError):
            while numbers := reader.recv(64):
                if signal.SIGINT not in numbers:
                    continue
                for connection in list(connections):
                    with suppress(OSError):
                        socket.socket.shutdown(connection, socket.SHUT_RDWR)  # below any TLS

    threading.Thread(target=run, name="raftkv-interrupt", daemon=True).start()
    return connections


@contextmanager
def exit_on_terminate() -> Iterator[None]:
    """Exit at once, with code 0, on a SIGTERM that comes before ``on_stop``.

    Without a handler, the first process of a container and one whose parent ignores the signal would lose it.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


def ignore_stop() -> None:
    """Ignore Ctrl-C, SIGTERM and the closing of the terminal from now on."""
    for number in (signal.SIGINT, signal.SIGTERM, *_FROM_TERMINAL):
        signal.signal(number, signal.SIG_IGN)


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Put off Ctrl-C, SIGTERM and SIGHUP until the end of the block."""
    if hasattr(signal, "pthread_sigmask"):
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, *_FROM_TERMINAL})
        try:
            yield
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    elif threading.current_thread() is threading.main_thread():
        received: list[int] = []
        handler = signal.signal(signal.SIGINT, lambda number, _: received.append(number))
        try:
            yield
        finally:
            signal.signal(signal.SIGINT, handler)
            if received:
                signal.raise_signal(signal.SIGINT)
    else:
        yield
