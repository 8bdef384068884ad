"""Whether all members hold the same: the leader compares checksums now and then, as etcd's monitor does.

Raft makes all logs the same, and never looks again at what became of them. The alarm CORRUPT stops all writes
until somebody has (``docs/deployment``). A member can look once before it serves clients, too.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from raftkv.errors import Compacted, DataDiffers, FutureRevision, RaftKvError
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.node.questions import HashAt, decode_answer, encode_question
from raftkv.server.node.transport import Transport
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.machine import Machine

ANSWER_SECONDS: Final = 60.0
"""How long a member may take to look at all it has."""

BEHIND_SECONDS, AGAIN_SECONDS = 5.0, 0.05
"""How long a member may need to get to the leader's revision, and how often it looks."""

UNCLEAR: Final = 0
"""The member that an alarm names when there is no majority to be in the right."""


class Checksum(NamedTuple):
    """Of all keys and their history up to a revision; two can be compared at an equal compact revision."""

    compact_revision: int
    value: int


class CorruptionCheck:
    """One member's part in it. ``peers()`` are the others' ids, ``leads()`` tells whether this one asks."""

    def __init__(
        self,
        member_id: int,
        machine: Machine,
        transport: Transport,
        latency: LoopLatency,
        *,
        peers: Callable[[], Iterable[int]],
        leads: Callable[[], bool],
        propose: Callable[[Any], Awaitable[Any]],
    ) -> None:
        self._member_id = member_id
        self._machine = machine
        self._transport = transport
        self._latency = latency
        self._peers = peers
        self._leads = leads
        self._propose = propose

    async def run(self, pause: float) -> None:
        """Check every ``pause`` seconds while this member leads."""
        while True:
            await asyncio.sleep(pause)
            if self._leads():
                for member in wrong_ones(await self.checksums()):
                    alarm = AlarmRequest(AlarmAction.ACTIVATE, member, AlarmType.CORRUPT)
                    if not self._machine.alarms.raised(AlarmType.CORRUPT):
                        await self._propose(alarm)

    async def check_own(self) -> None:
        """Raise DataDiffers unless this member holds what most others do, as far as they can be asked.

        etcd also refuses to start if one of the others is wrong. Here that one alone does not serve.
        """
        if {self._member_id, UNCLEAR} & {*wrong_ones(await self.checksums())}:
            raise DataDiffers(
                "this member does not hold what the others do: compare them with raftkv endpoint hashkv "
                "--cluster, and replace the odd one out (raftkv member remove, then add)"
            )

    async def checksums(self) -> dict[int, Checksum]:
        """Return those of the members that could tell one at this member's revision."""
        revision = self._machine.store.revision
        found = {self._member_id: await self.checksum(revision)}
        for peer in self._peers():
            found[peer] = await self._ask(peer, revision)
        return {member: checksum for member, checksum in found.items() if checksum is not None}

    async def checksum(self, revision: int) -> Checksum | None:
        """Return this member's at a revision, None where that does not come soon, or is gone."""
        for _ in range(int(BEHIND_SECONDS / AGAIN_SECONDS)):
            if self._machine.store.revision >= revision:
                break
            await asyncio.sleep(AGAIN_SECONDS)
        try:
            with self._machine.store.open_hash(revision) as hashing:
                more = True
                while more:
                    with self._latency.timed("hash"):
                        more = hashing.step()
                    await asyncio.sleep(0)
        except (FutureRevision, Compacted):
            return None
        return Checksum(hashing.compact_revision, hashing.value)

    async def _ask(self, peer: int, revision: int) -> Checksum | None:
        try:
            answer = await self._transport.ask(peer, encode_question(HashAt(revision)), ANSWER_SECONDS)
            match decode_answer(answer):
                case [int(compact_revision), int(value)]:
                    return Checksum(compact_revision, value)
        except RaftKvError:
            pass  # it is gone, or an older version: the next check may reach it
        return None


def wrong_ones(checksums: Mapping[int, Checksum]) -> list[int]:
    """Return the members that differ from the majority, ``UNCLEAR`` where there is none.

    Those with another compact revision than most say nothing this time.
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
        return [UNCLEAR]
    return sorted(member for member, other in comparable.items() if other != value)
