"""etcd's Cluster service: listing and changing the members."""

import asyncio
from collections.abc import Callable, Iterable, Sequence

from raftkv.errors import (
    ChangeRefused,
    ConfigError,
    LearnerNotReady,
    MemberBadURLs,
    MemberNotEnoughStarted,
    NoLeader,
    RequestTimedOut,
    UnhealthyCluster,
)
from raftkv.raft import ChangeKind
from raftkv.schema.cluster import (
    Member,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberListResponse,
    MemberPromoteRequest,
    MemberPromoteResponse,
    MemberRemoveRequest,
    MemberRemoveResponse,
    MemberUpdateRequest,
    MemberUpdateResponse,
)
from raftkv.server.auth.principal import current_principal
from raftkv.server.config import check_url, member_id
from raftkv.server.node.node import Node
from raftkv.server.service.checks import authorize
from raftkv.server.service.header import new_header
from raftkv.server.state.membership import MemberInfo

RETRY_SECONDS = 0.05
"""Delay before retrying a change that was refused because another one is in flight."""
HEALTHY_SECONDS = 5.0
"""A peer counts as active once it has been connected for this long."""


class ClusterService:
    """The Cluster service of one member. As in etcd, its response headers carry no revision.

    Changes raise RequestError (invalid for the current members, or unsafe now), LearnerNotReady, or
    RequestTimedOut and NodeStopped (outcome unknown). ``clock`` returns Unix time in seconds.
    """

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        self._node = node
        self._clock = clock

    async def member_list(self, request: MemberListRequest) -> MemberListResponse:
        """List the members, sorted by id.

        A ``linearizable`` request waits for a read barrier. Otherwise the list includes a change that is in
        this member's log but not committed yet.
        """
        if request.linearizable:
            await self._node.read_barrier()
            authorize(self._node, request)  # authentication may have been enabled meanwhile
            members = self._node.machine.membership.members()
        else:
            members = self._node.members()
        return MemberListResponse(new_header(self._node, 0), [_to_api_member(member) for member in members])

    async def member_add(self, request: MemberAddRequest) -> MemberAddResponse:
        """Add a member; the operator starts it after this call returns.

        The id is derived from the peer URLs and the time, so a removed member can rejoin under a new id.
        etcd takes the time in whole seconds, which repeats the id if the member is added again at once.
        """
        urls = parse_peer_urls(request.peerURLs)
        new_id = member_id(urls, f"{self._clock():.6f}")
        added = MemberInfo(new_id, "", urls, (), request.isLearner)
        kind = ChangeKind.ADD_LEARNER if request.isLearner else ChangeKind.ADD_VOTER
        members = await self._change(kind, added)
        return MemberAddResponse(new_header(self._node, 0), _to_api_member(added), members)

    async def member_remove(self, request: MemberRemoveRequest) -> MemberRemoveResponse:
        """Remove a member permanently. It shuts down when it learns of its removal."""
        members = await self._change(ChangeKind.REMOVE, _member_with_id(request.ID))
        return MemberRemoveResponse(new_header(self._node, 0), members)

    async def member_update(self, request: MemberUpdateRequest) -> MemberUpdateResponse:
        """Replace a member's peer URLs.

        etcd accepts invalid ones and then cannot start; they are rejected here.
        """
        urls = parse_peer_urls(request.peerURLs)
        updated = _member_with_id(request.ID)._replace(peer_urls=urls)
        members = await self._change(ChangeKind.UPDATE, updated)
        return MemberUpdateResponse(new_header(self._node, 0), members)

    async def member_promote(self, request: MemberPromoteRequest) -> MemberPromoteResponse:
        """Promote a learner to a voter. It must have at least 90 % of the leader's log."""
        members = await self._change(ChangeKind.PROMOTE, _member_with_id(request.ID))
        return MemberPromoteResponse(new_header(self._node, 0), members)

    async def _change(self, kind: ChangeKind, member: MemberInfo) -> list[Member]:
        """Apply a membership change, waiting for changes in flight, and return all members."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._node.config.request_timeout
        self._check_quorum(kind, member.id)  # without a quorum, the barrier would only time out
        await self._authorize(kind)
        while True:
            self._check_quorum(kind, member.id)  # each time: the change in flight alters the voters
            try:
                members = await self._node.change_members(kind, member)
            except LearnerNotReady:
                raise
            except ChangeRefused as refused:
                if loop.time() >= deadline:
                    raise RequestTimedOut(str(refused)) from refused
                await asyncio.sleep(RETRY_SECONDS)
            except NoLeader as error:
                if kind is ChangeKind.PROMOTE:
                    raise
                raise RequestTimedOut(str(error)) from error  # as in etcd, where proposals wait
            else:
                return [_to_api_member(one) for one in members]

    async def _authorize(self, kind: ChangeKind) -> None:
        """Require the root role in the current state. Unlike a command, a change is not checked later."""
        try:
            await self._node.read_barrier()
        except RequestTimedOut:
            if kind is ChangeKind.PROMOTE and not self._node.has_leader:
                raise NoLeader from None  # as in etcd
            raise
        self._node.machine.auth.check_root(current_principal())

    def _check_quorum(self, kind: ChangeKind, member_id: int) -> None:
        if not self._node.config.strict_reconfig_check:
            return
        if kind in (ChangeKind.ADD_VOTER, ChangeKind.ADD_LEARNER):
            check_addition(self._node, is_learner=kind is ChangeKind.ADD_LEARNER)
        elif kind is ChangeKind.PROMOTE:
            check_promotion(self._node)
        elif kind is ChangeKind.REMOVE:
            check_removal(self._node, member_id)


def parse_peer_urls(given: Iterable[str]) -> tuple[str, ...]:
    """Validate peer URLs and return them stripped and sorted. Raises MemberBadURLs."""
    urls = sorted(url.strip() for url in given)
    if not urls:
        raise MemberBadURLs("no peer URL was given")
    for url in urls:
        try:
            check_url("peer-urls", url)
        except ConfigError as error:
            raise MemberBadURLs(str(error)) from error
    return tuple(urls)


def _member_with_id(member_id: int) -> MemberInfo:
    return MemberInfo(member_id, "", (), (), is_learner=False)


def _to_api_member(member: MemberInfo) -> Member:
    return Member(
        ID=member.id,
        name=member.name,
        peerURLs=list(member.peer_urls),
        clientURLs=list(member.client_urls),
        isLearner=member.is_learner,
    )


def check_addition(node: Node, *, is_learner: bool) -> None:
    """Reject an addition if the started voters, or the active ones, would not form the new quorum.

    This and the next two checks are etcd 3.5's ``--strict-reconfig-check``. The new member counts as an
    inactive voter, even if it is a learner. A cluster with one started voter may always add a second.
    """
    voters = _voters(node)
    started = _started(voters)
    if not is_learner and started < _majority(len(voters) + 1) and (started, len(voters)) != (1, 1):
        raise MemberNotEnoughStarted(f"{started} of {len(voters) + 1} voters would have been started")
    active = _active(node, voters)
    if len(voters) > 1 and active < _majority(len(voters) + 1):
        raise UnhealthyCluster(f"{active} of {len(voters)} voters are active")


def check_promotion(node: Node) -> None:
    """Reject a promotion if the started voters, including the promoted one, would not form the new quorum."""
    voters = _voters(node)
    if 1 + _started(voters) < _majority(len(voters) + 1):
        raise MemberNotEnoughStarted(f"{1 + _started(voters)} of {len(voters) + 1} voters would be started")


def check_removal(node: Node, member_id: int) -> None:
    """Reject a removal if the remaining started voters, or the active ones, would not form a quorum.

    A learner can always be removed. The check on active voters is skipped for an unreachable member.
    """
    if any(member.id == member_id and member.is_learner for member in node.members()):
        return
    voters = _voters(node)
    others = [member for member in voters if member.id != member_id]
    if _started(others) < _majority(len(others)):
        raise MemberNotEnoughStarted(f"{_started(others)} of {len(others)} voters would have been started")
    if member_id != node.member_id and node.connected_for(member_id) is None:
        return
    active = _active(node, voters)
    if active - 1 < _majority(len(voters) - 1):
        raise UnhealthyCluster(f"{active} of {len(voters)} voters are active")


def _voters(node: Node) -> list[MemberInfo]:
    return [member for member in node.members() if not member.is_learner]


def _started(members: Sequence[MemberInfo]) -> int:
    return sum(bool(member.name) for member in members)


def _active(node: Node, members: Sequence[MemberInfo]) -> int:
    seconds = (node.connected_for(member.id) for member in members if member.id != node.member_id)
    own = sum(member.id == node.member_id for member in members)
    return own + sum(since is not None and since > HEALTHY_SECONDS for since in seconds)


def _majority(size: int) -> int:
    return size // 2 + 1
