"""Step checks of the optional periodic tasks: the corruption check and automatic compaction."""

from collections.abc import Awaitable, Callable
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.raft import Entry
from raftkv.schema.kv import CompactionRequest
from raftkv.schema.maintenance import AlarmRequest, AlarmType
from raftkv.server.node.tasks.corruption import UNKNOWN_MEMBER, Checksum

CORRUPTION = "corruption check"
COMPACTION = "automatic compaction"

ROUNDING_SECONDS = 0.001


class CorruptionAlarmCheck:
    """Checks that the leader's comparison of checksums raises an alarm exactly if one differs.

    The members' states are equal, so every second comparison is given one falsified checksum. The alarm that
    follows is not proposed, and the run is unchanged.
    """

    def __init__(self, probe: Probe) -> None:
        self._probe = probe
        self._rounds = 0
        self._expected: int | None = None  # the member that the next alarm must name
        intercept(probe.node.corruption_check, "checksums", self._checksums)
        intercept(probe.node.corruption_check, "_propose", self._propose)

    async def _checksums(self, collect: Callable[[], Awaitable[dict[int, Checksum]]]) -> dict[int, Checksum]:
        if self._expected is not None:
            self._probe.fail(CORRUPTION, "raised no alarm although a checksum differed")
        found = await collect()
        self._rounds += 1
        is_comparable = len(found) > 1 and len({one.compact_revision for one in found.values()}) == 1
        if (
            self._rounds % 2
            and is_comparable
            and not self._probe.node.machine.alarms.raised(AlarmType.CORRUPT)
        ):
            member = list(found)[self._rounds % len(found)]
            self._expected = member if len(found) > 2 else UNKNOWN_MEMBER
            found[member] = found[member]._replace(value=found[member].value + 1)
        return found

    async def _propose(self, _propose: Callable[..., Any], alarm: AlarmRequest) -> None:
        if alarm.memberID != self._expected:
            self._probe.fail(
                CORRUPTION, f"raised a CORRUPT alarm for member {alarm.memberID}, which is intact"
            )
        self._expected = None


class AutoCompactionCheck:
    """Checks that automatic compaction keeps the history of the last ``retention`` seconds."""

    def __init__(self, probe: Probe, retention: float) -> None:
        self._probe, self._retention = probe, retention
        self._reached: dict[int, float] = {}  # by revision: the member's clock when it first had it
        self._on_applied(None)
        probe.on_applied.append(self._on_applied)
        intercept(probe.node, "propose_internal", self._propose)

    def _on_applied(self, _entry: Entry | None) -> None:
        self._reached.setdefault(self._probe.node.machine.store.revision, self._probe.local_time())

    def _propose(self, propose: Callable[[Any], Any], request: Any) -> Any:
        if isinstance(request, CompactionRequest):
            now = self._probe.local_time()
            since = next((at for revision, at in self._reached.items() if revision >= request.revision), now)
            if now - since < self._retention - ROUNDING_SECONDS:
                age = f"which is only {now - since:.3f} s old; the retention is {self._retention:g} s"
                self._probe.fail(COMPACTION, f"compacts to revision {request.revision}, {age}")
        return propose(request)
