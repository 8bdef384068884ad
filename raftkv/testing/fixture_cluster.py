"""The cluster that the pytest fixtures provide, which serves plain and asynchronous tests alike."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine, Generator
from functools import wraps
from typing import Any, NoReturn

from raftkv.lab.cluster.status import ClusterView
from raftkv.testing.cluster import LocalCluster


class FixtureCluster(LocalCluster):
    """A ``LocalCluster`` whose methods block, as those of ``BlockingCluster`` do, outside an event loop.

    So ``cluster.kill("n1")`` takes effect in a plain test. Plain tests may also pass such a call to
    ``asyncio.run``, which requires a coroutine: that is why the results are also finished coroutines.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        for name, method in inspect.getmembers(LocalCluster, inspect.iscoroutinefunction):
            if not name.startswith("_"):
                setattr(self, name, _dispatching(method.__get__(self), getattr(self.blocking, name)))


def _dispatching(asynchronous: Callable[..., Any], blocking: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(blocking)
    def method(*args: Any, **kwargs: Any) -> Any:
        return asynchronous(*args, **kwargs) if _is_loop_running() else _finished(blocking(*args, **kwargs))

    return method


def _is_loop_running() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class _Finished(Coroutine[Any, Any, Any]):
    """A coroutine that returns ``result`` immediately. Its subclasses also behave as that result."""

    result: object = None

    def send(self, value: Any) -> NoReturn:
        raise StopIteration(self.result)

    def throw(self, error: Any, *_: Any) -> NoReturn:
        raise error

    def close(self) -> None:
        """Do nothing, as for any finished coroutine."""

    def __await__(self) -> Generator[Any, Any, Any]:
        yield from ()
        return self.result


class _Name(str, _Finished):
    pass


class _Flag(int, _Finished):
    def __repr__(self) -> str:
        return repr(self.result)


class _View(ClusterView, _Finished):
    pass


def _finished(result: str | bool | ClusterView | None) -> _Finished:  # noqa: FBT001 - a result, not an option
    finished: _Finished
    match result:
        case None:
            finished = _Finished()
        case str():
            finished = _Name(result)
        case bool():
            finished = _Flag(result)
        case ClusterView():
            finished = _View(*result)
    finished.result = result
    return finished
