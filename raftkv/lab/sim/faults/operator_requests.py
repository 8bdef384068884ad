"""An operator's requests through the Cluster, Maintenance and KV services, many of them invalid or unsafe.

An unsafe request must be refused, a refused one must change nothing, and the reason for a refusal must be
true. Each request puts a tag in the client URLs of its change, which no check of raftkv reads, so that its
log entry can be recognized.
"""

from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, cast

from raftkv import errors
from raftkv.lab.sim.faults.driver import MEMBER, Driver, Effect, fault_kind, one_of, per_run
from raftkv.lab.sim.faults.member_list import MemberList, change_in
from raftkv.lab.sim.scenario import Fault, member_number
from raftkv.lab.sim.world.members import Member, peer_url
from raftkv.lab.sim.world.world import MAX_LEARNERS
from raftkv.raft import ChangeKind, Entry, EntryKind, Part, Role
from raftkv.schema import cluster
from raftkv.schema.kv import CompactionRequest
from raftkv.schema.maintenance import MoveLeaderRequest
from raftkv.server.node.node import Node
from raftkv.server.service.cluster import ClusterService
from raftkv.server.service.kv import KvService
from raftkv.server.service.maintenance import MaintenanceService
from raftkv.server.state.membership import MemberChange, MemberChangeKind, MemberInfo

UNSAFE = "unsafe request accepted"
WRONG_REFUSAL = "wrong refusal"
REFUSED = "operator request refused"
"""The coverage mark."""

CHANGES = {
    "add-learner": (ChangeKind.ADD_LEARNER, MemberChangeKind.ADD),
    "add-voter": (ChangeKind.ADD_VOTER, MemberChangeKind.ADD),
    "promote": (ChangeKind.PROMOTE, MemberChangeKind.PROMOTE),
    "remove": (ChangeKind.REMOVE, MemberChangeKind.REMOVE),
    "update": (ChangeKind.UPDATE, MemberChangeKind.UPDATE),
}
"""The changes of the scenario command ``member``."""

INVALID = (
    errors.MemberNotFound,
    errors.MemberExist,
    errors.MemberNotLearner,
    errors.PeerURLExist,
    errors.TooManyLearners,
)
"""Refusals that state a fact about the member list, which must have been true during the request."""

MAX_PENDING = 2
"""Changes of the voters that may be undecided together. More are not sent, since healing could not plan."""

MAX_IDLE_REFUSALS = 40
"""Consecutive "a change is in progress" refusals, while none is, after which the run fails."""

CAUGHT_UP_FRACTION = 0.9
"""The part of the leader's log that a learner must have to be promoted."""

FUTURE_REVISION = 1 << 40


@dataclass(slots=True, eq=False)
class _Request:
    """One membership request. ``first_list`` is the position of the member list when it was sent."""

    text: str
    member: Member
    kind: ChangeKind
    change: MemberChangeKind
    target: MemberInfo
    first_list: int
    refusal: errors.RaftKvError | None = None
    idle_refusals: int = 0
    entries: list[int] = field(default_factory=list)


@per_run
class Operator:
    """Sends and checks the operator requests of one run, and checks every committed configuration entry."""

    def __init__(self, driver: Driver) -> None:
        self._world = driver.world
        self._may_change = driver.may_change
        driver.pending_changes.append(lambda: self.pending)
        self._requests: dict[tuple[str, ...], _Request] = {}  # by tag
        self._undecided: list[_Request] = []
        self._lists: list[MemberList] = []  # after each committed configuration entry
        self._list_at: dict[int, MemberList] = {}

    @property
    def pending(self) -> list[tuple[ChangeKind, int]]:
        """The requested changes of the voters that may still take effect."""
        return [(one.kind, one.target.id) for one in self._undecided if not one.entries]

    def inject(self, fault: Fault) -> bool:
        """Send the request of a scenario line, unless its member is down. Return whether it was sent."""
        member = self._world.members.get(member_number(fault.words[0]))
        if member is None or (node := member.node) is None:
            return False
        if fault.kind == "member":
            return self._request_change(member, node, fault.words)
        if fault.kind == "move-leader":
            self._run(member, lambda: self._move_leader(member, node, member_number(fault.words[1])))
        else:
            self._run(member, lambda: self._compact_future(member, node))
        return True

    def _run(self, member: Member, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._world.run_in(member, work, "operator")

    # ---------------------------------------------------------------- membership

    def _request_change(self, member: Member, node: Node, words: tuple[str, ...]) -> bool:
        (kind, change), number = CHANGES[words[1]], member_number(words[2])
        self.check_log()
        changes_voters = kind not in (ChangeKind.ADD_LEARNER, ChangeKind.UPDATE)
        if changes_voters and (len(self.pending) >= MAX_PENDING or not self._may_change(kind, number)):
            return False
        if change is MemberChangeKind.ADD and number not in self._world.members:
            self._world.start(self._world.add_member(number))
        has_url = change in (MemberChangeKind.ADD, MemberChangeKind.UPDATE)
        urls = (peer_url(member_number(words[-1])),) if has_url else ()
        tag = (f"request {len(self._requests)}",)
        target = MemberInfo(number, "", urls, tag, is_learner=kind is ChangeKind.ADD_LEARNER)
        text = f"'{' '.join(words[1:])}' at {member.name}"
        request = self._requests[tag] = _Request(text, member, kind, change, target, len(self._lists) - 1)
        if changes_voters:
            self._undecided.append(request)
        self._run(member, lambda: self._change(request, node))
        return True

    async def _change(self, request: _Request, node: Node) -> None:
        async def change_members(kind: ChangeKind, member: MemberInfo) -> list[MemberInfo]:
            self._check_quorum(request, node)
            if request in self._undecided and not self._may_change(kind, request.target.id):
                raise errors.UnhealthyCluster("the simulator could not heal a majority after this change")
            tagged = member._replace(id=request.target.id, client_urls=request.target.client_urls)
            try:
                return await node.change_members(kind, tagged)
            except errors.ChangeRefused as error:
                self._check_in_progress(request, error)
                raise

        service = ClusterService(cast("Node", _Intercepted(node, change_members)), lambda: 0.0)
        try:
            members = await _call(service, request)
        except (errors.RequestError, errors.ProposalDropped) as error:
            self._refused(request, error, node.config.max_learners)
        else:
            self._accepted(request, members)

    def _check_quorum(self, request: _Request, node: Node) -> None:
        """Check a change that the service passes on: the voters that its member reaches must be a quorum."""
        own, target, voters = request.member.number, request.target.id, node.status().configuration.voters
        network = self._world.network
        reached = [one for one in voters if one == own or network.connection((own, one)) is not None]
        if request.change is MemberChangeKind.ADD and len(voters) > 1:
            left, size = len(reached), len(voters) + 1
        elif request.change is MemberChangeKind.REMOVE and target in reached:
            left, size = len(reached) - 1, len(voters) - 1
        else:
            return
        if 2 * left <= size and node.config.strict_reconfig_check:
            self._world.fail(
                UNSAFE,
                f"{request.member.name} passed on {request.text} to the leader, although it would reach only "
                f"{left} of the {size} voters afterwards",
            )

    def _check_in_progress(self, request: _Request, error: errors.ChangeRefused) -> None:
        """Check that a change is not told to wait again and again while there is nothing to wait for."""
        states = [one.node.status() for one in self._world.members.values() if one.node is not None]
        is_idle = all(
            state.configuration_index <= state.applied_index
            and state.log.term(state.commit_index) == state.term
            for state in states
            if state.role is Role.LEADER
        )
        request.idle_refusals = request.idle_refusals + 1 if is_idle else 0
        if request.idle_refusals == MAX_IDLE_REFUSALS:
            detail = f"{request.text} is retried because of '{error}', although no change is in progress"
            self._world.fail(WRONG_REFUSAL, f"{request.member.name}: {detail}")

    def _refused(self, request: _Request, error: errors.RaftKvError, max_learners: int) -> None:
        self._world.hit(REFUSED)
        self.check_log()
        request.refusal = error
        self._decided(request)
        if entries := self._entries_of(request):
            self._changed_although_refused(request, entries[0].index)
        lists = self._lists[max(request.first_list, 0) :]
        objections = [one.objections(request.change, request.target, max_learners) for one in lists]
        if isinstance(error, INVALID) and not any(type(error) in one for one in objections):
            detail = f"{request.text} was refused with '{error}', which was never true during the request"
            self._world.fail(WRONG_REFUSAL, f"{request.member.name}: {detail}")

    def _accepted(self, request: _Request, members: list[cluster.Member]) -> None:
        self.check_log()
        name, entries = request.member.name, self._entries_of(request)
        if len(entries) != 1:
            self._world.fail(
                "wrong answer", f"{name}: {request.text} succeeded with {len(entries)} log entries"
            )
            return
        index = entries[0].index
        listed = {one.ID: (tuple(one.peerURLs), one.isLearner) for one in members}
        if (known := self._list_at.get(index)) is not None:
            expected = {one: (urls, one in known.learners) for one, urls in known.urls.items()}
            if listed != expected:
                detail = f"{request.text} returned the members {listed}; at index {index} they are {expected}"
                self._world.fail("wrong answer", f"{name}: {detail}")

    def _decided(self, request: _Request) -> None:
        with suppress(ValueError):
            self._undecided.remove(request)

    def _entries_of(self, request: _Request) -> list[Entry]:
        """Return the entries of a request in any member's log, committed or not."""
        terms = self._world.observer.ledger.entries.values()
        entries = [
            entry for one in terms for entry, _ in one.values() if entry.kind == EntryKind.CONFIGURATION
        ]
        return [entry for entry in entries if self._request_of(change_in(entry)) is request]

    def _request_of(self, change: MemberChange | list[MemberInfo]) -> _Request | None:
        return self._requests.get(change.member.client_urls) if isinstance(change, MemberChange) else None

    def _changed_although_refused(self, request: _Request, index: int) -> None:
        detail = f"{request.text} was refused with '{request.refusal}', but is in the log at index {index}"
        self._world.fail(WRONG_REFUSAL, f"{request.member.name}: {detail}")

    # ---------------------------------------------------------------- the log

    def check_log(self) -> None:
        """Check the configuration entries that were committed since the last call."""
        ledger = self._world.observer.ledger
        for index, _ in ledger.configurations[len(self._lists) :]:
            entry = ledger.committed[index - 1]
            change = change_in(entry)
            if isinstance(change, MemberChange):
                self._check_entry(entry, change, self._lists[-1])
                self._lists.append(self._lists[-1].after(change.kind, change.member))
            else:
                self._lists.append(MemberList.of(change))
            self._list_at[index] = self._lists[-1]

    def _check_entry(self, entry: Entry, change: MemberChange, before: MemberList) -> None:
        world, target = self._world, change.member
        if (request := self._request_of(change)) is not None:
            request.entries.append(entry.index)
            if request.refusal is not None:
                self._changed_although_refused(request, entry.index)
        leader = world.observer.ledger.leaders.get(entry.term, 0)
        limit = int(world.scenario.options.get("max-learners", MAX_LEARNERS))
        reasons = list(before.objections(change.kind, target, limit).values())
        if change.kind is MemberChangeKind.PROMOTE and not reasons:
            reasons = self._lag_of(target.id, entry.index - 1)
        if reasons:
            what = f"'{change.kind} n{target.id}' at index {entry.index} in term {entry.term}"
            world.fail(UNSAFE, f"n{leader} committed {what}, although {' and '.join(reasons)}")

    def _lag_of(self, number: int, last_index: int) -> list[str]:
        """Return a reason if a learner's log is too short even now, and has never lost committed entries."""
        world = self._world
        member, record = world.members.get(number), world.observer.ledger.members.get(number)
        is_intact = member is not None and not (member.wiped or member.corrupted or member.rolled_back)
        if not world.applies("learner has caught up", is_intact):
            return []
        held = max(len(record.log), len(record.disk)) if record is not None else 0
        is_lagging = held < CAUGHT_UP_FRACTION * last_index
        return [f"the learner has only {held} of {last_index} entries"] if is_lagging else []

    # ---------------------------------------------------------------- other requests

    async def _move_leader(self, member: Member, node: Node, target: int) -> None:
        before, what = node.status(), f"the transfer of its leadership to n{target}"
        objection = ""
        if before.role is not Role.LEADER:
            objection = "it is not the leader"
        elif target not in (*before.configuration.voters, member.number):
            objection = f"n{target} is not a voter"
        try:
            await MaintenanceService(node).move_leader(MoveLeaderRequest(targetID=target))
        except (errors.NotLeader, errors.BadTransferee) as error:
            self._world.hit(REFUSED)
            if not objection or node.status().transferee != before.transferee:
                cause = "started it all the same" if objection else "is the leader, and the target a voter"
                self._world.fail(WRONG_REFUSAL, f"{member.name} refused {what} ({error}), but {cause}")
            return
        except errors.TransferTimedOut:
            pass
        else:
            if not objection and target not in self._world.observer.ledger.leaders.values():
                self._world.fail("wrong answer", f"{member.name} confirmed {what}, which never led")
        if objection:
            self._world.fail(UNSAFE, f"{member.name} accepted {what}, although {objection}")

    async def _compact_future(self, member: Member, node: Node) -> None:
        what = f"the compaction of the future revision {FUTURE_REVISION}"
        try:
            await KvService(node).compact(CompactionRequest(revision=FUTURE_REVISION))
        except errors.FutureRevision:
            self._world.hit(REFUSED)
            if node.machine.store.compact_revision > node.machine.store.revision:
                self._world.fail(WRONG_REFUSAL, f"{member.name} refused {what}, but carried it out")
        else:
            self._world.fail(UNSAFE, f"{member.name} accepted {what}")


class _Intercepted:
    """A node whose ``change_members`` is replaced."""

    def __init__(self, node: Node, change_members: Callable[..., Any]) -> None:
        self._node = node
        self.change_members = change_members

    def __getattr__(self, name: str) -> Any:
        return getattr(self._node, name)


async def _call(service: ClusterService, request: _Request) -> list[cluster.Member]:
    """Call the service's method for a request, and return the members in its response."""
    number, urls = request.target.id, list(request.target.peer_urls)
    match request.change:
        case MemberChangeKind.ADD:
            add = cluster.MemberAddRequest(peerURLs=urls, isLearner=request.target.is_learner)
            return (await service.member_add(add)).members
        case MemberChangeKind.PROMOTE:
            return (await service.member_promote(cluster.MemberPromoteRequest(ID=number))).members
        case MemberChangeKind.REMOVE:
            return (await service.member_remove(cluster.MemberRemoveRequest(ID=number))).members
        case MemberChangeKind.UPDATE:
            return (
                await service.member_update(cluster.MemberUpdateRequest(ID=number, peerURLs=urls))
            ).members


def _check_member_words(words: tuple[str, ...]) -> None:
    if len(words) > 4:
        raise errors.ConfigError("use: at TIME member VIA CHANGE MEMBER [MEMBER_WHOSE_URL_TO_USE]")
    member_number(words[-1])


@fault_kind(
    "member",
    *(MEMBER, one_of(CHANGES), MEMBER),
    check=_check_member_words,
    part=Part.MEMBERSHIP,
    title="membership request",
    strangers_from=2,
    adds=lambda words: words[2] if words[1].startswith("add") else "",
)
@fault_kind("move-leader", MEMBER, MEMBER, part=Part.TRANSFER, strangers_from=1)
@fault_kind("compact-future", MEMBER)
def _request(driver: Driver, fault: Fault) -> Effect:
    return driver.get(Operator).inject(fault)
