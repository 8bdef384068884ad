"""Auth tokens, which a client presents in place of its password: the interface, and simple tokens."""

import re
from collections.abc import Awaitable, Callable
from typing import Protocol

from raftkv.errors import InvalidAuthToken
from raftkv.server.state.auth.store import Principal
from raftkv.server.state.machine import Machine

_INDEX = re.compile("[0-9]{1,19}")
"""The suffix of a simple token: the index of the log entry that issued it."""

Grant = Callable[[Principal], Awaitable[str]]
"""Replicates a new simple token for a user and returns it. Raises AuthOldRevision."""


class Tokens(Protocol):
    """A token provider: issues tokens and resolves them to principals.

    ``is_replicated`` means that a token is issued through the log.
    """

    is_replicated: bool

    async def make(self, user: str, revision: int, grant: Grant) -> str:
        """Issue a token for a user whose password is right at this auth revision.

        Raises AuthOldRevision if the log has a later change.
        """

    def principal_of(self, token: str, revision: int) -> Principal:
        """Return a token's principal, given the current auth revision. Raises InvalidAuthToken."""

    def is_not_yet_applied(self, token: str, revision: int) -> bool:
        """Return whether the token may be newer than this member's state, whose auth revision is given.

        The member must then catch up with the leader before it judges the token.
        """

    def tick(self) -> None:
        """Drop expired tokens. Called periodically."""


class SimpleTokens:
    """Random tokens replicated through the log. One expires on a member after ``ttl`` idle seconds there.

    As in etcd, each member uses its own clock. A restarting member cannot know the age of the tokens already
    in its log, up to the index ``before``, so it treats them as expired.
    """

    is_replicated = True

    def __init__(self, machine: Machine, ttl: float, now: Callable[[], float], before: int = 0) -> None:
        self._machine = machine
        self._ttl = ttl
        self._now = now
        self._before = before
        self._expires_at: dict[str, float] = {}

    async def make(self, user: str, revision: int, grant: Grant) -> str:
        return await grant(Principal(user, revision))

    def principal_of(self, token: str, revision: int) -> Principal:
        """See ``Tokens``. Using a token restarts its TTL."""
        user, now = self._machine.auth.tokens.get(token), self._now()
        if user is None or self._expires_at.get(token, now + self._initial_ttl(token)) <= now:
            raise InvalidAuthToken
        self._expires_at[token] = now + self._ttl
        return Principal(user, revision)

    def is_not_yet_applied(self, token: str, revision: int) -> bool:
        index = token.rpartition(".")[2]
        return bool(_INDEX.fullmatch(index)) and int(index) > self._machine.applied_index

    def tick(self) -> None:
        """See ``Tokens``. Also starts the TTL of new tokens."""
        tokens = self._machine.auth.tokens
        if not tokens and not self._expires_at:
            return
        now = self._now()
        for token in tokens:
            self._expires_at.setdefault(token, now + self._initial_ttl(token))
        for token in [token for token, end in self._expires_at.items() if end <= now or token not in tokens]:
            del self._expires_at[token]
            tokens.pop(token, None)

    def _initial_ttl(self, token: str) -> float:
        """Return the TTL in seconds of a token that is seen for the first time."""
        return self._ttl if int(token.rpartition(".")[2]) > self._before else 0.0
