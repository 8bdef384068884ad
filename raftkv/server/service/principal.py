"""Who asks, for the services: told once by who took the call in, and known in all that is done for it.

Locks and elections are made of calls of their own, which are the asker's too.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from raftkv.server.state.auth.store import NOBODY, Asker

Caller = Callable[[], Asker]
"""Tells who makes a call, as of now: a stream or a wait for a lock goes on while users change."""

_address: ContextVar[str] = ContextVar("address", default="")
_caller: ContextVar[Caller] = ContextVar("caller", default=lambda: NOBODY)


def asker() -> Asker:
    """Return who asks for what is done now. Raises InvalidAuthToken for a token that ended meanwhile."""
    return _caller.get()()


def address() -> str:
    """Return the address that a login comes from, "" where nobody said."""
    return _address.get()


@contextmanager
def coming_from(address: str) -> Iterator[None]:
    """Let what is done in the block come from an address."""
    before = _address.set(address)
    try:
        yield
    finally:
        _address.reset(before)


@contextmanager
def asking(who: Caller) -> Iterator[None]:
    """Let ``who`` ask for all that is done in the block, and in tasks that it begins."""
    before = _caller.set(who)
    try:
        yield
    finally:
        _caller.reset(before)
