"""Requests that carry a user, and that record at which log positions a member handled them."""

import asyncio
from dataclasses import dataclass, field
from typing import Any

from raftkv.server.config import Config


@dataclass(slots=True, eq=False)
class Call:
    """One request, its result, and the log indexes that bound the state which it may have seen.

    ``floor`` is the highest index that any member had applied when the request was sent, and ``ceiling`` the
    commit index when the result arrived. ``before`` and ``after`` are the serving member's applied index on
    arrival and on completion. ``config`` is that member's, or None if the request never arrived. ``result``
    is the response or the error, or None while the outcome is unknown.
    """

    request: Any
    user: str
    client: int
    member: int
    begun: float
    floor: int
    before: int = 0
    after: int = 0
    ceiling: int = 0
    ended: float | None = None
    config: Config | None = None
    result: Any = None


@dataclass(slots=True, eq=False)
class Duplex:
    """The client's half of a bidirectional stream. ``kind`` is WatchRequest or LeaseKeepAliveRequest."""

    kind: type
    user: str
    calls: asyncio.Queue[Call] = field(default_factory=asyncio.Queue)
