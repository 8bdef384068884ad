"""Tokens: what a client shows in place of its password."""

import re
from collections.abc import Awaitable, Callable
from typing import Protocol

from raftkv.errors import InvalidAuthToken
from raftkv.server.state.auth.store import Asker
from raftkv.server.state.machine import Machine

_INDEX = re.compile("[0-9]{1,19}")
"""What the text of a simple token ends with: the entry that it is in."""

Grant = Callable[[Asker], Awaitable[str]]
"""Lets all members know a new token of a user, and returns it. Raises AuthOldRevision."""


class Tokens(Protocol):
    """Makes tokens, and tells whose they are."""

    async def make(self, user: str, revision: int, grant: Grant) -> str:
        """Return a new token of a user whose password was looked at in this revision of the auth store.

        Raises AuthOldRevision if the password may be another one by now.
        """

    def asker_of(self, token: str, revision: int) -> Asker:
        """Return whose token it is, now that the revision is this one. Raises InvalidAuthToken."""

    def is_to_come(self, token: str) -> bool:
        """Whether another member may have given it out, in an entry that is still to be applied here."""

    def tick(self) -> None:
        """Look, now and then, whose time is over."""


class SimpleTokens:
    """Tokens that all members know from the log; one that nobody uses here for ``ttl`` seconds ends here.

    How long it lives each member counts by its own clock, as in etcd. A member that starts can't know how old
    those are that its log holds by then, up to the index ``before``: they are over.
    """

    def __init__(self, machine: Machine, ttl: float, now: Callable[[], float], before: int = 0) -> None:
        self._machine = machine
        self._ttl = ttl
        self._now = now
        self._before = before
        self._ends: dict[str, float] = {}

    async def make(self, user: str, revision: int, grant: Grant) -> str:
        """See ``Tokens``."""
        return await grant(Asker(user, revision))

    def asker_of(self, token: str, revision: int) -> Asker:
        """See ``Tokens``; its time begins anew."""
        user, now = self._machine.auth.tokens.get(token), self._now()
        if user is None or self._ends.get(token, now + self._time_of(token)) <= now:
            raise InvalidAuthToken
        self._ends[token] = now + self._ttl
        return Asker(user, revision)

    def is_to_come(self, token: str) -> bool:
        """See ``Tokens``."""
        index = token.rpartition(".")[2]
        return bool(_INDEX.fullmatch(index)) and int(index) > self._machine.applied_index

    def tick(self) -> None:
        """See ``Tokens``; the time of new ones begins."""
        tokens = self._machine.auth.tokens
        if not tokens and not self._ends:
            return
        now = self._now()
        for token in tokens:
            self._ends.setdefault(token, now + self._time_of(token))
        for token in [token for token, end in self._ends.items() if end <= now or token not in tokens]:
            del self._ends[token]
            tokens.pop(token, None)

    def _time_of(self, token: str) -> float:
        """Return how many seconds a token has that was not seen before; its text ends with its index."""
        return self._ttl if int(token.rpartition(".")[2]) > self._before else 0.0
