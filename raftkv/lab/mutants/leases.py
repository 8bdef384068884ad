"""Mutants of leases and locks."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Any

from raftkv.errors import RaftKvError
from raftkv.lab.mutants.families import SNAPSHOT
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.schema.lock import LockRequest, LockResponse
from raftkv.server.node.node import Node
from raftkv.server.node.tasks.lessor import LeaderCommand, Lessor
from raftkv.server.service.concurrency import WaitQueue
from raftkv.server.service.lock import LockService
from raftkv.server.state.auth.store import MEMBER
from raftkv.server.state.commands import ExpireLease
from raftkv.server.state.leases import Leases
from raftkv.server.state.machine import LeaseRequest, Machine
from raftkv.server.state.sections import CopiedDump

LEASES = ("early", "eternal", "grows", "lost", "revived", "revoke", "split", "stale", "undead", "lease ")
"""The anomalies that the lease checker reports, and the prefix of the step checks of leases."""


def s6_leases_left_out(patch: Patch) -> None:
    """Omit the leases from snapshots."""
    patch.set(Leases, "dump", lambda _: CopiedDump([]))


def z1_not_reset(patch: Patch) -> None:
    """Do not restart lease timers on a leader change: backdate them by 60 seconds."""
    begin = Lessor._begin

    def begin_long_ago(self: Lessor, term: int) -> None:
        begin(self, term)
        self._since -= 60.0

    patch.set(Lessor, "_begin", begin_long_ago)


def z2_deposed_leader_revokes(patch: Patch) -> None:
    """Propose lease expiry like a client request, so that the next leader applies it too."""
    make, do = Node._wire_leader_duties, Machine._run_lease

    def with_any_leader(self: Node) -> None:
        make(self)

        async def carry_through(command: LeaderCommand) -> None:
            with suppress(RaftKvError):
                await self._proposals.propose(command, MEMBER)

        def propose(command: LeaderCommand) -> None:
            asyncio.get_running_loop().create_task(carry_through(command))

        self.lessor._propose = propose

    def whoever_proposed(self: Machine, request: LeaseRequest, term: int) -> Any:
        if isinstance(request, ExpireLease):
            request = replace(request, term=term)
        return do(self, request, term)

    patch.set(Node, "_wire_leader_duties", with_any_leader)
    patch.set(Machine, "_run_lease", whoever_proposed)


def z4_one_member_alone(patch: Patch) -> None:
    """Revoke an expired lease on the leader only, bypassing the log."""

    def revoke(self: Lessor, lease: int) -> bool:
        if lease in self._leases:
            self._machine._revoke(lease)
        return True

    patch.set(Lessor, "_expire", revoke)


def z5_lock_after_lease_expiry(patch: Patch) -> None:
    """Grant a lock to the first waiter even though its own key has expired with its lease."""

    async def lock(self: LockService, request: LockRequest) -> LockResponse:
        queue = WaitQueue(request.name, self._kv, self._events)
        place = await queue.enter(request.lease, b"")
        front = await queue.wait_for_front(place)
        return LockResponse(front.header, place.key)

    patch.set(LockService, "lock", lock)


MUTANTS = (
    Mutant("S6b", "snapshot without the leases", s6_leases_left_out, (*LEASES, *SNAPSHOT, "linearizability")),
    Mutant("Z1", "new leader expires leases too early", z1_not_reset, ("early", "lease expiry")),
    Mutant("Z2", "lease revoked by a deposed leader", z2_deposed_leader_revokes, ("early", "lease expiry")),
    Mutant(
        "Z4",
        "lease expires on one member only",
        z4_one_member_alone,
        (*SNAPSHOT, *LEASES, "KeyError in Leases"),
    ),
    Mutant(
        "Z5",
        "lock granted after the waiter's lease expired",
        z5_lock_after_lease_expiry,
        ("ghost", "exclusion", "fencing", "model lock"),
    ),
)
