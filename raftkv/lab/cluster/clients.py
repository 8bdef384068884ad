"""Cached API clients for the members of a local cluster."""

from collections.abc import Callable, Sequence

from raftkv.client import SyncClient
from raftkv.lab.cluster.layout import MemberPlace

Login = tuple[str, str]
"""User name and password."""


class Clients:
    """Cache of clients, kept because a login costs a member about 50 ms.

    ``login`` is called when a client is created. It returns None to stay unauthenticated.
    """

    def __init__(self, login: Callable[[], Login | None] = lambda: None) -> None:
        self._login = login
        self._clients: dict[tuple[str, ...], SyncClient] = {}

    def of(
        self, members: Sequence[MemberPlace], timeout: float = 10.0, response_timeout: float | None = None
    ) -> SyncClient:
        """Return the client for these members. The timeouts, in seconds, are fixed by the first call."""
        urls = tuple(member.client_url for member in members)
        client = self._clients.get(urls)
        if client is None:
            client = self._clients[urls] = SyncClient(
                urls, timeout, response_timeout, login=self._login(), tls=members[0].tls
            )
        return client
