"""Clients of the local cluster's members, for a user where the cluster knows users."""

from collections.abc import Callable, Sequence

from raftkv.client import SyncClient
from raftkv.lab.cluster.layout import MemberPlace

Login = tuple[str, str]
"""Name and password."""


class Clients:
    """Makes clients, and keeps them: a login takes a member a twentieth of a second.

    ``login`` is asked when the first one is made; None is nobody.
    """

    def __init__(self, login: Callable[[], Login | None] = lambda: None) -> None:
        self._login = login
        self._made: dict[tuple[str, ...], SyncClient] = {}

    def of(
        self, members: Sequence[MemberPlace], timeout: float = 10.0, patience: float | None = None
    ) -> SyncClient:
        """Return the client of these members; the first call for them says how long it waits, in seconds."""
        urls = tuple(member.client_url for member in members)
        made = self._made.get(urls)
        if made is None:
            made = self._made[urls] = SyncClient(
                urls, timeout, patience, login=self._login(), tls=members[0].tls
            )
        return made
