"""Process pools whose workers import what this process does.

``multiprocessing`` gives a new Python this process's ``sys.path``, but only after that Python has imported
much of the standard library with the working directory in front. A user's ``socket.py`` would break it.
"""

import os
import signal
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor, Executor, Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from multiprocessing import resource_tracker
from multiprocessing.context import BaseContext, SpawnContext, SpawnProcess
from queue import SimpleQueue
from typing import Any

from raftkv.platform import python, signals

_SAFE_PATH = "PYTHONSAFEPATH"


@contextmanager
def _starting() -> Iterator[None]:
    """Set the path and the environment for a new Python. ``multiprocessing`` has no arguments for them."""
    path, was_set = sys.path, _SAFE_PATH in os.environ
    sys.path = python.search_path()
    os.environ.setdefault(_SAFE_PATH, "1")
    try:
        yield
    finally:
        sys.path = path
        if not was_set:
            os.environ.pop(_SAFE_PATH, None)


class _Worker(SpawnProcess):
    def start(self) -> None:
        with _starting():
            super().start()


class _Context(SpawnContext):
    Process = _Worker


def context() -> BaseContext:
    """Return the context for a pool of new Pythons."""
    if sys.platform != "win32":
        with _starting():
            resource_tracker.ensure_running()  # one more Python, which the pool's first lock would start
    return _Context()


class Pool(Executor):
    """Process pool that leaves Ctrl-C to its owner, and kills its workers when it is shut down.

    ``ProcessPoolExecutor`` waits for the calls that are running, which may take minutes. Here each worker has
    its own pipe, so it can be killed at any time, and it exits when it finds that its parent is gone.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._context = context()
        self._callers = ThreadPoolExecutor(size)
        self._workers: list[_Worker] = []
        self._idle_pipes: SimpleQueue[Any] = SimpleQueue()

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Call ``fn`` in a worker. The future raises BrokenExecutor if that worker dies."""
        with signals.uninterrupted():  # a new worker inherits this, so Ctrl-C cannot break its imports
            if len(self._workers) < self._size:
                self._start_worker()
            return self._callers.submit(self._call, partial(fn, *args, **kwargs))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = True) -> None:  # noqa: FBT001, FBT002
        """Abandon all unfinished calls, whatever the arguments say, and wait until the workers are gone."""
        with signals.uninterrupted():
            self._callers.shutdown(wait=False, cancel_futures=True)
            for worker in self._workers:
                worker.kill()
            for worker in self._workers:
                worker.join()
            self._callers.shutdown()
            while not self._idle_pipes.empty():
                self._idle_pipes.get().close()

    def _start_worker(self) -> None:
        ours, theirs = self._context.Pipe()
        with theirs:
            worker = _Worker(target=_serve, args=(theirs,))
            worker.start()
        self._workers.append(worker)
        self._idle_pipes.put(ours)

    def _call(self, work: Callable[[], Any]) -> Any:
        pipe = self._idle_pipes.get()
        try:
            pipe.send(work)
            value, error = pipe.recv()
        except EOFError, OSError:
            raise BrokenExecutor("it crashed or was killed, perhaps for lack of memory") from None
        finally:
            self._idle_pipes.put(pipe)
        if error is not None:
            raise error
        return value


def _serve(pipe: Any) -> None:
    """Make the calls that a ``Pool`` sends, until it closes the pipe."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
    with suppress(EOFError, OSError):
        while True:
            work, value, error = pipe.recv(), None, None
            try:
                value = work()
            except Exception as raised:  # noqa: BLE001 - the caller's future raises it
                error = raised
            if sys.stdout is not None:
                sys.stdout.flush()  # a killed worker would lose what the call printed
            pipe.send((value, error))
