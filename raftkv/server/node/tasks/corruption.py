"""Corruption check: the leader periodically compares the members' store checksums, as etcd does.

Raft keeps the logs identical but never verifies the state that results from them. On a mismatch the leader
raises the CORRUPT alarm, which stops all writes until an operator clears it (``docs/deployment``). A member
can also check itself once, before it serves clients.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from raftkv.errors import Compacted, DataDiffers, FutureRevision, RaftKvError
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.node.leader_rpc import HashAt, decode_rpc_response, encode_rpc_request
from raftkv.server.node.transport import Transport
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.machine import Machine

RPC_TIMEOUT_SECONDS: Final = 60.0
"""Seconds that a peer may take to hash its store; a slower one is left out of the comparison."""

CATCH_UP_SECONDS, POLL_SECONDS = 5.0, 0.05
"""Seconds that a member waits to reach the requested revision, and seconds between two polls."""

UNKNOWN_MEMBER: Final = 0
"""The member id in an alarm when no checksum has a majority."""


class Checksum(NamedTuple):
    """A checksum of all keys and their history up to a revision.

    Comparable only at equal compact revisions.
    """

    compact_revision: int
    value: int


class CorruptionCheck:
    """Computes and compares checksums. ``peers()`` returns the ids of the other members."""

    def __init__(
        self,
        member_id: int,
        machine: Machine,
        transport: Transport,
        latency: LoopLatency,
        *,
        peers: Callable[[], Iterable[int]],
        is_leader: Callable[[], bool],
        propose: Callable[[Any], Awaitable[Any]],
    ) -> None:
        self._member_id = member_id
        self._machine = machine
        self._transport = transport
        self._latency = latency
        self._peers = peers
        self._is_leader = is_leader
        self._propose = propose

    async def run(self, pause: float) -> None:
        """Compare checksums every ``pause`` seconds while this member is the leader."""
        while True:
            await asyncio.sleep(pause)
            if self._is_leader():
                for member in divergent_members(await self.checksums()):
                    alarm = AlarmRequest(AlarmAction.ACTIVATE, member, AlarmType.CORRUPT)
                    if not self._machine.alarms.raised(AlarmType.CORRUPT):
                        await self._propose(alarm)

    async def check_own(self) -> None:
        """Raise DataDiffers unless this member's checksum matches that of most reachable members.

        etcd also refuses to start if one of the other members differs. Here only that member refuses.
        """
        if {self._member_id, UNKNOWN_MEMBER} & {*divergent_members(await self.checksums())}:
            raise DataDiffers(
                "this member's data differs from the others': compare them with raftkv endpoint hashkv "
                "--cluster, and replace the member that differs (raftkv member remove, then add)"
            )

    async def checksums(self) -> dict[int, Checksum]:
        """Return the checksums at this member's revision, from all members that can compute one."""
        revision = self._machine.store.revision
        found = {self._member_id: await self.checksum(revision)}
        for peer in self._peers():
            found[peer] = await self._fetch_checksum(peer, revision)
        return {member: checksum for member, checksum in found.items() if checksum is not None}

    async def checksum(self, revision: int) -> Checksum | None:
        """Return this member's checksum at a revision; None if that is compacted or not reached in time."""
        for _ in range(int(CATCH_UP_SECONDS / POLL_SECONDS)):
            if self._machine.store.revision >= revision:
                break
            await asyncio.sleep(POLL_SECONDS)
        try:
            with self._machine.store.open_hash(revision) as hashing:
                more = True
                while more:
                    with self._latency.timed("hash"):
                        more = hashing.step()
                    await asyncio.sleep(0)
        except FutureRevision, Compacted:
            return None
        return Checksum(hashing.compact_revision, hashing.value)

    async def _fetch_checksum(self, peer: int, revision: int) -> Checksum | None:
        try:
            answer = await self._transport.call(
                peer, encode_rpc_request(HashAt(revision)), RPC_TIMEOUT_SECONDS
            )
            match decode_rpc_response(answer):
                case [int(compact_revision), int(value)]:
                    return Checksum(compact_revision, value)
        except RaftKvError:
            pass  # the peer is down; the next check may reach it
        return None


def divergent_members(checksums: Mapping[int, Checksum]) -> list[int]:
    """Return the members that differ from the majority; ``[UNKNOWN_MEMBER]`` if there is no majority.

    Members whose compact revision is not the most common one are ignored.
    """
    common = Counter(checksum.compact_revision for checksum in checksums.values()).most_common(1)
    comparable = {
        member: checksum.value
        for member, checksum in checksums.items()
        if common and checksum.compact_revision == common[0][0]
    }
    values = Counter(comparable.values())
    if len(values) < 2:
        return []
    value, count = values.most_common(1)[0]
    if 2 * count <= len(comparable):
        return [UNKNOWN_MEMBER]
    return sorted(member for member, other in comparable.items() if other != value)
