"""Step check of what a member serves before it has caught up since its start."""

from collections.abc import Awaitable, Callable

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.world.calls import ClientStream
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.world import World
from raftkv.raft import EntryKind
from raftkv.schema.auth import AuthUserAddRequest
from raftkv.schema.kv import RangeRequest, TxnRequest
from raftkv.schema.lease import LeaseLeasesRequest
from raftkv.schema.maintenance import SnapshotRequest
from raftkv.schema.watch import WatchRequest
from raftkv.server.state.commands import decode_command

CHECK = "stale start"

READ_THE_STORE = (RangeRequest, TxnRequest, LeaseLeasesRequest, SnapshotRequest, WatchRequest)


class Starts:
    """The check of each member's latest start, and whether any client has tried to add a user."""

    def __init__(self, _world: World) -> None:
        self.by_member: dict[int, StartCheck] = {}
        self.may_have_users = False

    def may_delay_reads(self, member: int) -> bool:
        """Return whether a member has a reason to delay or refuse a request that may be stale."""
        check = self.by_member.get(member)
        return check is None or (not check.has_caught_up and (check.began_outside or self.may_have_users))


class StartCheck(StepCheck):
    """Judges the answers that one incarnation gives from a state older than the commits before its start."""

    def start(self) -> None:
        status = self.node.status()
        self.has_caught_up = False
        self.began_outside = self.node.member_id not in status.configuration.members
        self._committed_at_start = self.committed.end
        self._last_index_at_start = status.log.last_index
        self._starts = self.world.get(Starts)
        self._starts.by_member[self.member.number] = self
        intercept(self.probe.barrier, "wait", self._wait)
        on(self.probe.connection, "opened", self._opened)
        on(self.probe.connection, "responded", self._responded)

    async def _wait(self, wait: Callable[[], Awaitable[None]]) -> None:
        await wait()
        self.has_caught_up = True

    def _opened(self, stream: ClientStream) -> None:
        self._starts.may_have_users |= isinstance(stream.call.request, AuthUserAddRequest)

    def _responded(self, stream: ClientStream, response: object) -> None:
        is_stale = self.probe.index < self._committed_at_start
        if (
            is_stale
            and isinstance(stream.call.request, READ_THE_STORE)
            and (problem := self._problem(stream))
        ):
            self.fail(CHECK, problem, **stream.call.facts(log_index=self._committed_at_start))

    def _problem(self, stream: ClientStream) -> str:
        """Say why the member should not have answered from its stale state, or return ""."""
        request, configuration = stream.call.request, self.node.applier.applied.configuration
        if self.began_outside and self.member.number not in (*configuration.members, *configuration.removed):
            return "answered from its store before it had joined the cluster"
        if isinstance(request, SnapshotRequest):
            return f"gave a backup without entry {self._committed_at_start}, committed before its start"
        # A read may begin before the member has any sign of users. A watch must end at that sign.
        index = self.probe.index if isinstance(request, WatchRequest) else stream.call.before
        if history_of(self.world).states[self._committed_at_start].auth.enabled and self._could_know(index):
            return "granted access from a stale state, although authentication was enabled before its start"
        return ""

    def _could_know(self, index: int) -> bool:
        """Return whether the member could know of users when it had applied ``index``.

        It could not if it was down while they were added, and has received no entry since.
        """
        if index > self._last_index_at_start or history_of(self.world).states[index].auth.users:
            return True
        log = self.node.status().log
        low, high = max(index + 1, log.first_index), min(self._last_index_at_start, log.last_index)
        entries = log.slice(low, high) if low <= high else []
        commands = (decode_command(entry.data) for entry in entries if entry.kind == EntryKind.COMMAND)
        return any(isinstance(command.request, AuthUserAddRequest) for command in commands)
