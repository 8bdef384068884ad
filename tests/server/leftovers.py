"""Members that run in a thread, and a census of what their clients and peers leave behind.

A member collects garbage rarely, and freezes what exists when it loads a snapshot. So whatever reference
counting does not free may stay for ever. The test's own clients use blocking sockets, which leave nothing.
"""

import asyncio
import gc
import io
import os
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import contextmanager
from types import FrameType, FunctionType
from typing import NamedTuple

from raftkv.server.main import EventLog, Server, build
from tests.waiting import TIMEOUT_SECONDS


def wait_until(condition, describe):
    """Wait until a function returns a true result. ``describe`` returns the message for a failure."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.01)


class RunningMember(NamedTuple):
    """A member, its event loop, and a function that returns its log."""

    server: Server
    loop: asyncio.AbstractEventLoop
    log: Callable[[], str]


@contextmanager
def serving(config, loop_factory):
    """Run a member in an event loop of its own, and yield it once it is ready."""
    log = io.StringIO()
    with asyncio.Runner(loop_factory=loop_factory) as runner:
        server = runner.run(build(config, EventLog(config, log)))
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_until_complete, args=(server.run(),), daemon=True)
        thread.start()
        try:
            wait_until(lambda: "ready to serve" in log.getvalue() or not thread.is_alive(), log.getvalue)
            yield RunningMember(server, loop, log.getvalue)
        finally:
            loop.call_soon_threadsafe(server.stop)
            thread.join(TIMEOUT_SECONDS)


def name_of(thing):
    kind = type(thing)
    if isinstance(thing, FrameType):
        return f"{thing.f_globals.get('__name__')}.{thing.f_code.co_qualname}()"
    if isinstance(thing, FunctionType):
        return f"{thing.__module__}.{thing.__qualname__}"
    return f"{kind.__module__}.{kind.__qualname__}"


def cycles_of(*packages):
    """Collect garbage, and count these packages' objects, functions and frames that only that could free.

    asyncio's own transports are in a cycle too, but by then they hold nothing of ours.
    """
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        gc.collect()
        return Counter(name for name in map(name_of, gc.garbage) if name.startswith(packages))
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


def new_objects(*prefixes):
    """Count the objects that were made during ``collector_off`` and whose class has one of these prefixes."""
    names = (name_of(thing) for thing in gc.get_objects() if not isinstance(thing, FunctionType))
    return Counter(name for name in names if name.startswith(prefixes))


def descriptors():
    return len(os.listdir("/dev/fd"))  # noqa: PTH208


@contextmanager
def collector_off():
    """Turn the collector off, and hide the objects that exist already from it and from ``new_objects``."""
    gc.disable()
    gc.freeze()
    try:
        yield
    finally:
        gc.unfreeze()
        gc.enable()
