"""The principal and the client address of the current request, held in context variables.

The API layer sets them once, and every service call made for the request sees them. That includes the KV and
lease calls that locks and elections make internally.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from contextvars import ContextVar

from raftkv.server.state.auth.store import ANONYMOUS, Principal

Caller = Callable[[], Principal]
"""Returns a request's current principal. It is a function because streams and lock waits outlive tokens."""

_address: ContextVar[str] = ContextVar("address", default="")
_caller: ContextVar[Caller] = ContextVar("caller", default=lambda: ANONYMOUS)


def current_principal() -> Principal:
    """Return the principal of the current request. Raises InvalidAuthToken if its token has expired."""
    return _caller.get()()


def address() -> str:
    """Return the address that the current login came from, or "" if it is unknown."""
    return _address.get()


def with_client_address(address: str) -> AbstractContextManager[object]:
    """Set the client address for the duration of the block."""
    return _address.set(address)


def acting_as(who: Caller) -> AbstractContextManager[object]:
    """Run the block, and the tasks that it starts, as the principal that ``caller`` returns."""
    return _caller.set(who)
