"""Requests to stop: Ctrl-C, SIGTERM and SIGHUP.

Windows cannot send SIGTERM. There ``Process.terminate`` sets a named event, which a process that uses
``on_stop`` turns into that signal.
"""

import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

if sys.platform == "win32":
    from raftkv.platform import _windows

_FROM_TERMINAL = [getattr(signal, name) for name in ("SIGHUP", "SIGBREAK") if hasattr(signal, name)]


def on_stop(loop: "AbstractEventLoop", stop: Callable[[], object]) -> None:
    """From now on, call ``stop`` in the main thread's ``loop`` on Ctrl-C and on ``Process.terminate``."""
    if sys.platform != "win32":
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stop)
        return

    def handle(*_: object) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(stop)

    def wake() -> None:
        loop.call_later(0.1, wake)  # a signal does not interrupt select() on Windows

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
