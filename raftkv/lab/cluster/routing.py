"""Search for a member that can serve a request: one that reaches a majority with a leader.

A write is never sent twice, so it must go to such a member first. A member's own view cannot decide this,
because a leader that has just been cut off still claims to lead. ``/health`` can: it is a linearizable read,
and needs no login.

Every client command imports this module, so the rare cases import what they need late.
"""

import threading
from collections.abc import Callable
from http import HTTPStatus

from raftkv.client import SyncClient, WrongAnswer
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.layout import DEFAULT_ELECTION_SECONDS, Layout, MemberPlace
from raftkv.lab.cluster.serving import serving_pid
from raftkv.platform import signals
from raftkv.platform.clock import now
lazy from raftkv.lab.cluster.quorum import leader_of_majority, survey

HEALTH_PATH = "/health?exclude=NOSPACE&exclude=CORRUPT"
"""A member with an alarm counts as healthy here, because it serves the requests that clear the alarm."""

STEP_SECONDS = 0.05
"""Seconds between the steps of the search, and between two probes of an unhealthy member."""

ELECTION_TIMEOUTS = 4.5
"""Default length of the search. A leader may take two timeouts to step down, and its successor two more."""


def default_search_seconds(layout: Layout) -> float:
    """Return the seconds within which a majority has normally elected a leader."""
    return ELECTION_TIMEOUTS * max(layout.election_seconds, DEFAULT_ELECTION_SECONDS)


def serving_first(
    layout: Layout, seconds: float | None = None, note: Callable[[str], None] = lambda _: None
) -> list[MemberPlace]:
    """Return all members, beginning with one that can serve a request. If none can, keep their order.

    This waits up to ``seconds`` for an election, but only if a majority can hold one. ``note`` repeatedly
    receives the reason for that wait, and "" when it ends.
    """
    running = [member for member in layout.members if serving_pid(layout, member)]
    if len(running) < 2:
        return list(layout.members)
    search = _Search(default_search_seconds(layout) if seconds is None else seconds)
    try:
        # A healthy cluster is asked only once.
        search.probe(running[:1])
        if search.goes_on():
            search.probe(running[1:])
            if search.goes_on():
                _wait_for_leader(layout, search, note)
    finally:
        search.ended.set()
        note("")
    first = search.found[:1]
    return first + [member for member in layout.members if member not in first]


def _wait_for_leader(layout: Layout, search: _Search, note: Callable[[str], None]) -> None:
    """Go on with the search while a majority could have a leader, and has none.

    A leader that no known fault separates from a majority is taken without its probe's answer. Over slow
    links, that answer would cost the request its time.
    """
    quorum = survey(layout)
    while quorum.is_possible and not search.found:
        if leader := leader_of_majority(layout, quorum):
            search.found.append(layout.member(leader))
        elif search.goes_on() and search.has_probes():
            note("waiting for the majority to elect a leader")
        else:
            return


class _Search:
    """Concurrent health probes, which are repeated until one succeeds or the time is up."""

    def __init__(self, seconds: float) -> None:
        self.found: list[MemberPlace] = []
        self.ended = threading.Event()
        self._deadline = now() + seconds
        self._threads: list[threading.Thread] = []

    def probe(self, members: list[MemberPlace]) -> None:
        """Start to probe these members. A probe that hangs does not keep the program from exiting."""
        for member in members:
            client = SyncClient(
                [member.client_url], max(self._deadline - now(), STEP_SECONDS), tls=member.tls
            )
            thread = threading.Thread(target=self._repeat_probe, args=(member, client), daemon=True)
            thread.start()
            self._threads.append(thread)

    def goes_on(self) -> bool:
        """Wait for one step, and return whether there is time left and no healthy member yet."""
        left = self._deadline - now()
        return not signals.wait(self.ended.wait, max(0, min(left, STEP_SECONDS))) and left > STEP_SECONDS

    def has_probes(self) -> bool:
        """Return whether any member may still turn out to be healthy."""
        return any(thread.is_alive() for thread in self._threads)

    def _repeat_probe(self, member: MemberPlace, client: SyncClient) -> None:
        while not self.ended.is_set():
            try:
                client.get_text(HEALTH_PATH)
            except RaftKvError as error:
                if not (isinstance(error, WrongAnswer) and error.status == HTTPStatus.SERVICE_UNAVAILABLE):
                    return  # no election would change this
                self.ended.wait(STEP_SECONDS)
            else:
                self.found.append(member)
                self.ended.set()
