"""An operator's requests through the Cluster, Maintenance and KV services, many of them invalid or unsafe.

An unsafe request must be refused, a refused one must change nothing, and the reason for a refusal must be
true. Each request puts a tag in the client URLs of its change, which no check of raftkv reads, so that its
log entry can be recognized.

The faults ``add``, ``promote`` and ``remove`` are *forced* requests. They go to the leader's service, and
skip gRPC, ``--strict-reconfig-check`` and the read barrier, which would stop most changes during faults.
"""

from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

from raftkv import errors
from raftkv.lab.sim.api.auth_model import ROOT
from raftkv.lab.sim.api.generate import USERS
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.faults.driver import MEMBER, Driver, Effect, fault_kind, one_of, per_run
from raftkv.lab.sim.faults.member_list import MemberList, change_in
from raftkv.lab.sim.scenario import Fault, member_number
from raftkv.lab.sim.world.calls import ApiCall, Metadata
from raftkv.lab.sim.world.members import Member, peer_url
from raftkv.lab.sim.world.wire import UNARY_METHODS
from raftkv.lab.sim.world.world import MAX_LEARNERS
from raftkv.lab.workloads.port import NotSent
from raftkv.raft import ChangeKind, Entry, EntryKind, Part, Role
from raftkv.schema import cluster
from raftkv.schema.kv import CompactionRequest
from raftkv.schema.maintenance import MoveLeaderRequest
from raftkv.server.auth.principal import acting_as
from raftkv.server.node.node import Node
from raftkv.server.service.cluster import ClusterService
from raftkv.server.service.kv import KvService
from raftkv.server.service.maintenance import MaintenanceService
from raftkv.server.state.auth import store
from raftkv.server.state.membership import MemberChange, MemberChangeKind, MemberInfo
from raftkv.text.values import plain

UNSAFE = "unsafe request accepted"
WRONG_REFUSAL = "wrong refusal"
WRONG_ANSWER = "wrong answer"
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

BAD_URLS: dict[str, tuple[str, ...]] = {"no-url": (), "bad-url": ("nowhere",)}
"""The words that give a member invalid peer URLs, in place of the member whose URL it should get."""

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
    change: MemberChangeKind
    target: MemberInfo
    first_list: int
    is_forced: bool
    has_bad_urls: bool
    call: ApiCall | None = None  # unless it is forced
    refusal: errors.RaftKvError | None = None
    idle_refusals: int = 0


@per_run
class Operator:
    """Sends and checks the operator requests of one run, and checks every committed configuration entry."""

    def __init__(self, driver: Driver) -> None:
        self._world, self._may_change, self._pending = driver.world, driver.may_change, driver.pending_changes
        self._max_learners = int(self._world.scenario.options.get("max-learners", MAX_LEARNERS))
        self._requests: dict[tuple[str, ...], _Request] = {}  # by tag
        self._lists: list[MemberList] = []  # after each committed configuration entry
        self._list_at: dict[int, MemberList] = {}

    # ---------------------------------------------------------------- membership

    def request_change(
        self, member: Member, words: Sequence[str], *, user: str = ROOT, is_forced: bool = False
    ) -> Effect:
        """Send the membership change ``CHANGE TARGET [URL_OWNER]``, such as ``remove n2``, to a member.

        Return whether the fault has an effect. A *forced* change skips ``--strict-reconfig-check``, and has
        one only if it succeeds. A change of the voters is not sent if healing could then lack a majority.
        """
        verb, target_name, *_ = words
        kind, change = CHANGES[verb]
        number = member_number(target_name)
        self.check_log()
        changes_voters = kind not in (ChangeKind.ADD_LEARNER, ChangeKind.UPDATE)
        has_too_many_pending = len(self._pending) >= MAX_PENDING and not is_forced
        if change is MemberChangeKind.ADD and number not in self._world.members:
            self._world.start(self._world.add_member(number))
        if changes_voters and (has_too_many_pending or not self._may_change(kind, number)):
            return False
        has_url = change in (MemberChangeKind.ADD, MemberChangeKind.UPDATE)
        url_owner = words[-1]  # the target itself, unless another is named
        urls: tuple[str, ...] = ()
        if has_url:
            urls = BAD_URLS[url_owner] if url_owner in BAD_URLS else (peer_url(member_number(url_owner)),)
        # The tag travels in the change's client URLs, so that its log entry can be recognized.
        tag = (f"request {len(self._requests)}",)
        request = self._requests[tag] = _Request(
            text=f"'{' '.join(words)}' at {member.name}",
            member=member,
            change=change,
            target=MemberInfo(number, "", urls, client_urls=tag, is_learner=kind is ChangeKind.ADD_LEARNER),
            first_list=len(self._lists) - 1,
            is_forced=is_forced,
            has_bad_urls=has_url and url_owner in BAD_URLS,
        )
        if changes_voters:
            self._pending[request] = kind, number
        task = self._world.loop.create_task(self._change(request, user))
        if is_forced:
            return lambda: task.done() and task.result()
        return True

    async def _change(self, request: _Request, user: str) -> bool:
        """Send a request to its member, check the result, and return whether it succeeded."""
        world, message = self._world, _message_of(request)
        if request.member.node is None:
            self._pending.pop(request, None)
            return False
        try:
            if request.is_forced:
                response = await world.call_in(request.member, self._serve_forced(request, message))
            else:
                request.call = world.new_call(request.member, message, Metadata(user))
                response = await self._ask(request.call, partial(self._serve, request))
            self._accepted(request, response.members)
        except (errors.RequestError, errors.ProposalDropped, NotSent) as error:
            self._refused(request, error)
        except errors.RaftKvError:
            if request.is_forced:  # it is in its leader's log or lost; another may still be on its way there
                self._pending.pop(request, None)
        else:
            return True
        return False

    async def _ask(self, call: ApiCall, serve: Callable[[Any], Coroutine[Any, Any, object]]) -> Any:
        """Send a call through gRPC, with ``serve`` as its service method. Root must get in, and no other."""

        async def admitted(message: object) -> object:
            self._check_root(call, since=call.before)
            return await serve(message)

        call.handler = admitted
        try:
            return await self._world.ask(call)
        except errors.PermissionDenied:
            if all(self._is_root(call, since=call.before)):
                detail = (
                    f"n{call.member} denied the {plain(call.request)} to {call.user}, who may do anything"
                )
                self._world.fail(WRONG_REFUSAL, detail, members=(call.member,))
            raise

    def _is_root(self, call: ApiCall, since: int) -> list[bool]:
        """Return, for each committed state from an index on, whether a call's user may do everything."""
        states = history_of(self._world).states
        return [state.auth.is_unrestricted(call.user) for state in states[min(since, len(states) - 1) :]]

    def _check_root(self, call: ApiCall, since: int) -> None:
        if not any(self._is_root(call, since)):
            detail = (
                f"n{call.member} let the {plain(call.request)} of {call.user} in, who lacks the root role"
            )
            self._world.fail(UNSAFE, detail, members=(call.member,))

    async def _serve(self, request: _Request, message: object) -> Any:
        """Call the member's Cluster service. Its node is a stand-in, so ``_pass_on`` sees each change."""
        node = request.member.node
        assert node is not None, f"{request.member.name} runs this"
        proxy = _Intercepted(
            node,
            config=replace(node.config, strict_reconfig_check=not request.is_forced),
            read_barrier=_no_barrier if request.is_forced else node.read_barrier,
            change_members=partial(self._pass_on, request, node),
        )
        # The clock only goes into a new member's id, which ``_pass_on`` replaces.
        service = ClusterService(cast("Node", proxy), lambda: 0.0)
        _, _, method = UNARY_METHODS[type(message)].handler.partition(".")
        return await getattr(service, method)(message)

    async def _serve_forced(self, request: _Request, message: object) -> Any:
        """Like ``_serve``, with the member's own rights, which no change of the users can take away."""
        with acting_as(lambda: store.MEMBER):
            return await self._serve(request, message)

    async def _pass_on(self, request: _Request, node: Node, kind: ChangeKind, member: MemberInfo) -> Any:
        """Stand in for ``Node.change_members``: check the change, tag it, and pass it to the real method.

        The service calls this again after a ChangeRefused, unless that is a LearnerNotReady. The tag, in the
        client URLs, identifies the request's entry.
        """
        if request.has_bad_urls:
            self._fail_request(UNSAFE, request, f"{request.text} was passed on without a valid peer URL")
        if request.call is not None:
            self._check_root(request.call, since=request.call.floor)  # the leader does not check the user
            self._check_quorum(request, node)
        # Do not let the change through if the run could no longer end with a healthy majority.
        costs_majority = request in self._pending and not self._may_change(kind, request.target.id)
        is_too_late = request.is_forced and self._world.healed_at is not None
        if costs_majority or is_too_late:
            raise errors.UnhealthyCluster("the simulator could not heal a majority after this change")
        tagged = member._replace(id=request.target.id, client_urls=request.target.client_urls)
        try:
            return await node.change_members(kind, tagged)
        except errors.ChangeRefused as error:
            if request.is_forced:
                # Raise the base class, so that the service also retries while a learner is not ready.
                raise errors.ChangeRefused(str(error)) from None
            self._check_in_progress(request, error)
            raise

    def _check_quorum(self, request: _Request, node: Node) -> None:
        """Check that a change which the service has let through leaves its member connected to a majority.

        Two changes can break that: an addition, whose new member is counted as an unreachable voter, and the
        removal of a reachable voter. As in etcd, a single voter may always add a member.
        """
        own, target = request.member.number, request.target.id
        voters = node.status().configuration.voters
        network = self._world.network
        reached = [voter for voter in voters if voter == own or network.connection((own, voter)) is not None]
        if request.change is MemberChangeKind.ADD and len(voters) > 1:
            reached_after, voters_after = len(reached), len(voters) + 1
        elif request.change is MemberChangeKind.REMOVE and target in reached:
            reached_after, voters_after = len(reached) - 1, len(voters) - 1
        else:
            return
        if 2 * reached_after <= voters_after:
            self._fail(
                UNSAFE,
                request.member,
                f"{request.member.name} passed on {request.text} to the leader, although it would reach only "
                f"{reached_after} of the {voters_after} voters afterwards",
            )

    def _check_in_progress(self, request: _Request, error: errors.ChangeRefused) -> None:
        """Check that a change is not told to wait again and again while there is nothing to wait for."""
        states = [member.node.status() for member in self._world.members.values() if member.node is not None]
        # A leader may refuse while a configuration is unapplied, or until it commits an entry of its term.
        is_idle = all(
            state.configuration_index <= state.applied_index
            and state.log.term(state.commit_index) == state.term
            for state in states
            if state.role is Role.LEADER
        )
        request.idle_refusals = request.idle_refusals + 1 if is_idle else 0
        if request.idle_refusals == MAX_IDLE_REFUSALS:
            detail = f"{request.text} is retried because of '{error}', although no change is in progress"
            self._fail_request(WRONG_REFUSAL, request, detail)

    def _refused(self, request: _Request, error: errors.RaftKvError) -> None:
        """Check that a refused request is in no log, and that the reason was true at some time during it."""
        self._world.hit(REFUSED)
        self.check_log()
        request.refusal = error
        self._pending.pop(request, None)
        if entries := self._entries_of(request):
            self._changed_although_refused(request, entries[0].index)
        # Every member list from the time at which the request was sent until now.
        member_lists = self._lists[max(request.first_list, 0) :]
        was_true = any(
            type(error) in members.objections(request.change, request.target, self._max_learners)
            for members in member_lists
        )
        if isinstance(error, errors.MemberBadURLs):
            was_true = request.has_bad_urls
        if isinstance(error, (*INVALID, errors.MemberBadURLs)) and not was_true:
            detail = f"{request.text} was refused with '{error}', which was never true during the request"
            self._fail_request(WRONG_REFUSAL, request, detail)

    def _accepted(self, request: _Request, members: list[cluster.Member]) -> None:
        """Check that an accepted request has exactly one entry, and returned the members at that entry."""
        self.check_log()
        entries = self._entries_of(request)
        if len(entries) != 1:
            detail = f"{request.text} succeeded with {len(entries)} log entries"
            self._fail_request(WRONG_ANSWER, request, detail)
            return
        (entry,) = entries
        index, logged = entry.index, change_in(entry)
        if isinstance(logged, MemberChange) and logged.kind is not request.change:
            detail = f"{request.text} succeeded, but is in the log as '{logged.kind}' at index {index}"
            self._fail_request(WRONG_ANSWER, request, detail)
        listed = {member.ID: (tuple(member.peerURLs), member.isLearner) for member in members}
        if (model := self._list_at.get(index)) is not None:
            expected = {number: (urls, number in model.learners) for number, urls in model.urls.items()}
            if listed != expected:
                detail = f"{request.text} returned the members {listed}; at index {index} they are {expected}"
                self._fail_request(WRONG_ANSWER, request, detail)

    def _entries_of(self, request: _Request) -> list[Entry]:
        """Return the entries of a request in any member's log, committed or not."""
        return [
            entry
            for by_term in self._world.observer.ledger.entries.values()
            for entry, _ in by_term.values()
            if entry.kind == EntryKind.CONFIGURATION and self._request_of(change_in(entry)) is request
        ]

    def _request_of(self, change: MemberChange | list[MemberInfo]) -> _Request | None:
        return self._requests.get(change.member.client_urls) if isinstance(change, MemberChange) else None

    def _changed_although_refused(self, request: _Request, index: int) -> None:
        detail = f"{request.text} was refused with '{request.refusal}', but is in the log at index {index}"
        self._fail_request(WRONG_REFUSAL, request, detail)

    def _fail_request(self, check: str, request: _Request, detail: str) -> None:
        self._fail(check, request.member, f"{request.member.name}: {detail}")

    def _fail(self, check: str, member: Member, detail: str) -> None:
        self._world.fail(check, detail, members=(member.number,))

    # ---------------------------------------------------------------- the log

    def check_log(self) -> None:
        """Check the configuration entries that were committed since the last call.

        ``_lists`` has the model's member list after each one checked so far, and ``_list_at`` has it by
        index.
        """
        ledger = self._world.observer.ledger
        for index, _ in ledger.configurations[len(self._lists) :]:
            entry = ledger.committed[index - 1]
            change = change_in(entry)
            if isinstance(change, MemberChange):
                self._check_entry(entry, change, self._lists[-1])
                self._lists.append(self._lists[-1].after(change.kind, change.member))
            else:
                # The first entry, which lists the founding members.
                self._lists.append(MemberList.of(change))
            self._list_at[index] = self._lists[-1]

    def _check_entry(self, entry: Entry, change: MemberChange, before: MemberList) -> None:
        """Check that a committed change was not refused, and is valid for the member list ``before`` it."""
        world, target = self._world, change.member
        if (request := self._request_of(change)) is not None:
            self._pending.pop(request, None)
            if request.refusal is not None:
                self._changed_although_refused(request, entry.index)
        leader = world.observer.ledger.leaders.get(entry.term, 0)
        reasons = list(before.objections(change.kind, target, self._max_learners).values())
        if change.kind is MemberChangeKind.PROMOTE and not reasons:
            reasons = self._lag_of(target.id, entry.index - 1)
        if reasons:
            what = f"'{change.kind} n{target.id}' at index {entry.index} in term {entry.term}"
            world.fail(
                UNSAFE,
                f"n{leader} committed {what}, although {' and '.join(reasons)}",
                members=(leader,),
                log_index=entry.index,
            )

    def _lag_of(self, number: int, last_index: int) -> list[str]:
        """Return the objection to a promotion if the learner's log is too short even now, as a list of one.

        A learner that has lost data is exempt, because its log may have been longer at the promotion.
        """
        world = self._world
        member, record = world.members.get(number), world.observer.ledger.members.get(number)
        is_intact = member is not None and not (member.wiped or member.corrupted or member.rolled_back)
        if not world.applies("learner has caught up", is_intact):
            return []
        held = max(len(record.log), len(record.disk)) if record is not None else 0
        is_lagging = held < CAUGHT_UP_FRACTION * last_index
        return [f"the learner has only {held} of {last_index} entries"] if is_lagging else []

    # ---------------------------------------------------------------- other requests

    async def move_leader(self, member: Member, target: int, user: str) -> None:
        """Request a transfer. ``_serve_transfer`` checks the result."""
        call = self._world.new_call(member, MoveLeaderRequest(targetID=target), Metadata(user))
        with suppress(errors.RaftKvError):
            await self._ask(call, partial(self._serve_transfer, member))

    async def _serve_transfer(self, member: Member, request: MoveLeaderRequest) -> object:
        """Call the member's service. Only a leader may accept a transfer, and only to a voter."""
        node, target = member.node, request.targetID
        assert node is not None, f"{member.name} runs this"
        before, what = node.status(), f"the transfer of its leadership to n{target}"
        objection = ""
        if before.role is not Role.LEADER:
            objection = "it is not the leader"
        elif target not in (*before.configuration.voters, member.number):
            objection = f"n{target} is not a voter"
        try:
            response = await MaintenanceService(node).move_leader(request)
        except (errors.NotLeader, errors.BadTransferee) as error:
            self._world.hit(REFUSED)
            refusal = f"{member.name} refused {what} ({error})"
            if not objection:
                self._fail(WRONG_REFUSAL, member, f"{refusal}, but is the leader, and the target a voter")
            elif node.status().transferee != before.transferee:
                self._fail(WRONG_REFUSAL, member, f"{refusal}, but started it all the same")
            raise
        except errors.TransferTimedOut:  # it was accepted, and promises nothing
            if objection:
                self._fail(UNSAFE, member, f"{member.name} accepted {what}, although {objection}")
            raise
        if objection:
            self._fail(UNSAFE, member, f"{member.name} accepted {what}, although {objection}")
        elif not self._has_led(target, since_term=before.term):
            self._fail(WRONG_ANSWER, member, f"{member.name} confirmed {what}, which has not led since")
        return response

    def _has_led(self, member: int, since_term: int) -> bool:
        leaders = self._world.observer.ledger.leaders
        return any(leader == member and term >= since_term for term, leader in leaders.items())

    async def compact_future(self, member: Member, node: Node) -> None:
        """Request the compaction of a future revision, which must be refused."""
        what = f"the compaction of the future revision {FUTURE_REVISION}"
        try:
            await KvService(node).compact(CompactionRequest(revision=FUTURE_REVISION))
        except errors.FutureRevision:
            self._world.hit(REFUSED)
            if node.machine.store.compact_revision > node.machine.store.revision:
                self._fail(WRONG_REFUSAL, member, f"{member.name} refused {what}, but carried it out")
        else:
            self._fail(UNSAFE, member, f"{member.name} accepted {what}")


class _Intercepted:
    """A node with some attributes replaced."""

    def __init__(self, node: Node, **replaced: object) -> None:
        self._node = node
        vars(self).update(replaced)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._node, name)


async def _no_barrier() -> None:
    """Return at once."""


def _message_of(request: _Request) -> object:
    number, urls = request.target.id, list(request.target.peer_urls)
    match request.change:
        case MemberChangeKind.ADD:
            return cluster.MemberAddRequest(peerURLs=urls, isLearner=request.target.is_learner)
        case MemberChangeKind.PROMOTE:
            return cluster.MemberPromoteRequest(ID=number)
        case MemberChangeKind.REMOVE:
            return cluster.MemberRemoveRequest(ID=number)
        case MemberChangeKind.UPDATE:
            return cluster.MemberUpdateRequest(ID=number, peerURLs=urls)


def _without_user(words: Sequence[str]) -> tuple[Sequence[str], str]:
    """Return a request's words without a final ``as=USER``, and that user or root."""
    if words[-1].startswith("as="):
        return words[:-1], words[-1].removeprefix("as=")
    return words, ROOT


def _check_member_words(words: tuple[str, ...]) -> None:
    arguments, _user = _without_user(words)
    if len(arguments) > 4:
        raise errors.ConfigError("use: at TIME member VIA CHANGE MEMBER [MEMBER_WHOSE_URL_TO_USE] [as=USER]")
    if arguments[-1] not in BAD_URLS:
        member_number(arguments[-1])


@fault_kind(
    "member",
    *(MEMBER, one_of(CHANGES), MEMBER),
    check=_check_member_words,
    part=Part.MEMBERSHIP,
    title="membership request",
    strangers_from=2,
    adds=lambda words: words[2] if words[1].startswith("add") else "",
)
@fault_kind(
    "move-leader",
    MEMBER,
    MEMBER,
    options=[f"as={user}" for user in USERS],
    part=Part.TRANSFER,
    strangers_from=1,
)
@fault_kind("compact-future", MEMBER)
def _request(driver: Driver, fault: Fault) -> Effect:
    """Send an operator's request to the member that the first word names, if that member is up."""
    (via, *arguments), user = _without_user(fault.words)
    operator = driver.get(Operator)
    member = driver.world.members.get(member_number(via))
    if member is None or member.node is None:
        return False
    if fault.kind == "member":
        return operator.request_change(member, arguments, user=user)
    if fault.kind == "move-leader":
        driver.world.loop.create_task(operator.move_leader(member, member_number(arguments[0]), user))
    else:
        driver.world.run_in(member, partial(operator.compact_future, member, member.node), "operator")
    return True


@fault_kind("add", MEMBER, options=["voter", "learner"], part=Part.MEMBERSHIP, adds=lambda words: words[0])
@fault_kind("promote", MEMBER, part=Part.MEMBERSHIP, strangers_from=0)
@fault_kind("remove", MEMBER, part=Part.MEMBERSHIP, strangers_from=0)
def _forced_change(driver: Driver, fault: Fault) -> Effect:
    """Send a forced change to the leader or, without one, to a follower, which waits for a leader.

    ``add`` first starts the new member. It is added as a learner, unless the word ``voter`` follows.
    """
    world, change, target = driver.world, fault.kind, fault.words[0]
    if change == "add":
        if member_number(target) in world.members:
            return False
        world.start(world.add_member(member_number(target)))
        change = "add-voter" if "voter" in fault.words else "add-learner"
    via = driver.leader() or driver.follower()
    return via is not None and driver.get(Operator).request_change(via, (change, target), is_forced=True)
