"""The Cluster service: etcd's responses, and its errors in its order."""

import asyncio
from hashlib import sha1

import pytest

from raftkv import errors
from raftkv.schema.cluster import (
    Member,
    MemberAddRequest,
    MemberListRequest,
    MemberPromoteRequest,
    MemberRemoveRequest,
    MemberUpdateRequest,
)
from raftkv.schema.kv import PutRequest, RangeRequest, TxnRequest
from raftkv.schema.maintenance import (
    AlarmRequest,
    DefragmentRequest,
    SnapshotRequest,
    StatusRequest,
)
from raftkv.server.config import Config
from raftkv.server.service import ClusterService
from raftkv.server.service.checks import check_learner
from raftkv.server.service.cluster import HEALTHY_SECONDS
from raftkv.server.state.membership import MemberInfo
from tests.server.service.fake_node import MEMBER, FakeNode
from tests.server.service.headers import header

pytestmark = pytest.mark.quick

NOW = 1_700_000_000.9
OWN_URL = "http://127.0.0.1:2380"
URL = "http://127.0.0.1:22380"
LONG = HEALTHY_SECONDS + 1
SHORT = HEALTHY_SECONDS - 1


def id_of(*urls: str) -> int:
    """Return the id of a member that is added at ``NOW``. It does not depend on the cluster token."""
    return int.from_bytes(sha1("".join([*urls, "1700000000.900000"]).encode()).digest()[:8], "big")


def info(number: int, *, name: str = "", is_learner: bool = False) -> MemberInfo:
    return MemberInfo(number, name, (f"http://n{number}:2380",), (), is_learner)


@pytest.fixture
async def cluster(node: FakeNode) -> ClusterService:
    """The service of a started single-member cluster."""
    await node.publish()
    return service(node)


def service(node: FakeNode) -> ClusterService:
    return ClusterService(node, lambda: NOW)  # type: ignore[arg-type]


async def test_added_member_has_no_name_and_an_id_from_its_urls_and_the_time(
    cluster: ClusterService,
) -> None:
    other = "http://127.0.0.1:32380"
    added = await cluster.member_add(MemberAddRequest([other, f" {URL} "]))
    assert added.header == header(0)
    assert added.member == Member(id_of(URL, other), "", [URL, other])
    assert added.members == (await cluster.member_list(MemberListRequest())).members
    assert {member.ID for member in added.members} == {MEMBER, id_of(URL, other)}


async def test_a_member_that_is_added_again_within_a_second_gets_a_new_id(node: FakeNode) -> None:
    """The leader would refuse the old id, with "member not found"."""
    await node.publish()
    times = iter([NOW, NOW + 0.001])
    cluster = ClusterService(node, lambda: next(times))  # type: ignore[arg-type]
    request = MemberAddRequest([URL], isLearner=True)
    first = await cluster.member_add(request)
    await cluster.member_remove(MemberRemoveRequest(first.member.ID))
    second = await cluster.member_add(request)
    assert second.member.ID != first.member.ID


@pytest.mark.parametrize(
    "urls",
    [
        [],
        [""],
        ["http://h"],
        ["http://h:1/x"],
        ["http://h:1/"],
        ["ftp://h:1"],
        ["http://h:port"],
        [URL, "nonsense"],
    ],
)
async def test_add_and_update_reject_invalid_or_missing_urls(
    cluster: ClusterService, urls: list[str]
) -> None:
    with pytest.raises(errors.MemberBadURLs):
        await cluster.member_add(MemberAddRequest(urls))
    with pytest.raises(errors.MemberBadURLs):
        await cluster.member_update(MemberUpdateRequest(MEMBER, urls))


async def test_duplicate_url_or_id_is_rejected(cluster: ClusterService, node: FakeNode) -> None:
    with pytest.raises(errors.PeerURLExist):
        await cluster.member_add(MemberAddRequest([URL, OWN_URL]))
    node.add(info(5), connected=LONG)
    with pytest.raises(errors.PeerURLExist):
        await cluster.member_update(MemberUpdateRequest(5, [OWN_URL]))
    node.add(MemberInfo(id_of(URL), "n9", ("http://moved:1",), (), is_learner=False), connected=LONG)
    with pytest.raises(errors.MemberExist):
        await cluster.member_add(MemberAddRequest([URL], isLearner=True))


async def test_update_replaces_the_urls_and_keeps_the_learner_flag(
    cluster: ClusterService, node: FakeNode
) -> None:
    node.add(info(5, is_learner=True))
    updated = await cluster.member_update(MemberUpdateRequest(5, ["http://b:1", "http://a:1"]))
    assert updated.header == header(0)
    assert updated.members[0] == Member(5, "", ["http://a:1", "http://b:1"], isLearner=True)
    same = await cluster.member_update(MemberUpdateRequest(5, ["http://b:1"]))
    assert same.members[0].peerURLs == ["http://b:1"]


async def test_changing_an_unknown_member_fails(cluster: ClusterService) -> None:
    with pytest.raises(errors.MemberNotFound):
        await cluster.member_remove(MemberRemoveRequest(5))
    with pytest.raises(errors.MemberNotFound):
        await cluster.member_update(MemberUpdateRequest(5, [URL]))
    with pytest.raises(errors.MemberNotFound):
        await cluster.member_promote(MemberPromoteRequest(5))


async def test_only_one_learner_is_allowed_and_only_a_learner_can_be_promoted(
    cluster: ClusterService,
) -> None:
    learner = (await cluster.member_add(MemberAddRequest([URL], isLearner=True))).member
    assert learner == Member(id_of(URL), "", [URL], isLearner=True)
    with pytest.raises(errors.TooManyLearners):
        await cluster.member_add(MemberAddRequest(["http://h:1"], isLearner=True))
    with pytest.raises(errors.MemberNotLearner):
        await cluster.member_promote(MemberPromoteRequest(MEMBER))
    promoted = await cluster.member_promote(MemberPromoteRequest(learner.ID))
    assert promoted.header == header(0)
    assert [member.isLearner for member in promoted.members] == [False, False]


async def test_a_removed_member_is_gone(cluster: ClusterService, node: FakeNode) -> None:
    node.add(info(5))
    removed = await cluster.member_remove(MemberRemoveRequest(5))
    assert removed.header == header(0)
    assert [member.ID for member in removed.members] == [MEMBER]


# ---------------------------------------------------------------- strict checks


async def test_third_voter_is_rejected_until_the_second_has_started(
    cluster: ClusterService, node: FakeNode
) -> None:
    await cluster.member_add(MemberAddRequest([URL]))
    with pytest.raises(errors.MemberNotEnoughStarted):
        await cluster.member_add(MemberAddRequest(["http://h:1"]))
    node.connected[id_of(URL)] = LONG
    with pytest.raises(errors.MemberNotEnoughStarted):
        await cluster.member_add(MemberAddRequest(["http://h:1"]))
    await cluster.member_add(MemberAddRequest(["http://h:1"], isLearner=True))  # does not vote


async def test_add_to_three_requires_all_voters_connected_for_five_seconds(
    cluster: ClusterService, node: FakeNode
) -> None:
    node.add(info(5, name="n5"))
    node.add(info(6, name="n6"), connected=LONG)
    for seconds in (None, SHORT, HEALTHY_SECONDS):
        if seconds is not None:
            node.connected[5] = seconds
        for is_learner in (False, True):
            with pytest.raises(errors.UnhealthyCluster):
                await cluster.member_add(MemberAddRequest([URL], is_learner))
    node.connected[5] = LONG
    assert len((await cluster.member_add(MemberAddRequest([URL]))).members) == 4


@pytest.mark.parametrize(("voters", "needed"), [(2, 2), (4, 3), (5, 4), (7, 5)])
async def test_add_requires_connected_voters_to_form_the_new_quorum(
    cluster: ClusterService, node: FakeNode, voters: int, needed: int
) -> None:
    for number in range(2, voters + 1):
        node.add(info(number + 3, name=f"n{number}"), connected=LONG if number < needed else None)
    for is_learner in (False, True):
        with pytest.raises(errors.UnhealthyCluster):
            await cluster.member_add(MemberAddRequest([URL], is_learner))
    node.connected[needed + 3] = LONG
    assert len((await cluster.member_add(MemberAddRequest([URL]))).members) == voters + 1


async def test_removal_must_leave_a_quorum_of_started_voters(cluster: ClusterService, node: FakeNode) -> None:
    with pytest.raises(errors.MemberNotEnoughStarted):
        await cluster.member_remove(MemberRemoveRequest(MEMBER))
    node.add(info(5))
    with pytest.raises(errors.MemberNotEnoughStarted):
        await cluster.member_remove(MemberRemoveRequest(MEMBER))
    assert len((await cluster.member_remove(MemberRemoveRequest(5))).members) == 1


async def test_removal_must_leave_an_active_quorum_unless_the_member_is_unreachable(
    cluster: ClusterService, node: FakeNode
) -> None:
    node.add(info(5, name="n5"), connected=LONG)
    node.add(info(6, name="n6"))
    with pytest.raises(errors.UnhealthyCluster):
        await cluster.member_remove(MemberRemoveRequest(5))
    with pytest.raises(errors.UnhealthyCluster):
        await cluster.member_remove(MemberRemoveRequest(MEMBER))
    assert len((await cluster.member_remove(MemberRemoveRequest(6))).members) == 2
    assert len((await cluster.member_remove(MemberRemoveRequest(5))).members) == 1


async def test_a_learner_can_always_be_removed(cluster: ClusterService, node: FakeNode) -> None:
    node.add(info(5, name="n5"))
    node.add(info(6, is_learner=True))
    node.add(info(7))
    removed = await cluster.member_remove(MemberRemoveRequest(6))
    assert 6 not in {member.ID for member in removed.members}


async def test_a_promotion_counts_the_learner_as_started(cluster: ClusterService, node: FakeNode) -> None:
    node.add(info(5, is_learner=True))
    node.add(info(6))
    await cluster.member_promote(MemberPromoteRequest(5))  # 2 of 3
    node.add(info(7, is_learner=True))
    with pytest.raises(errors.MemberNotEnoughStarted):  # 2 of 4
        await cluster.member_promote(MemberPromoteRequest(7))


async def test_strict_reconfig_check_can_be_disabled() -> None:
    node = FakeNode(Config(strict_reconfig_check=False))
    node.add(info(5, is_learner=True))
    node.add(info(6))
    cluster = service(node)
    await cluster.member_promote(MemberPromoteRequest(5))
    added = await cluster.member_add(MemberAddRequest([URL]))
    removed = await cluster.member_remove(MemberRemoveRequest(MEMBER))
    voters = {member.ID for member in removed.members if not member.isLearner}
    assert voters == {5, 6, added.member.ID}


# ---------------------------------------------------------------- errors from the node


async def test_a_change_waits_for_the_previous_one(cluster: ClusterService, node: FakeNode) -> None:
    node.refusals = [errors.ChangeRefused("another membership change is in flight")] * 3
    assert len((await cluster.member_add(MemberAddRequest([URL]))).members) == 2
    assert node.refusals == []


async def test_an_addition_that_waited_for_another_is_checked_again(
    cluster: ClusterService, node: FakeNode
) -> None:
    """Three active voters are a quorum of five, but not of six."""
    for number, connected in ((2, LONG), (3, LONG), (4, None)):
        node.add(info(number, name=f"n{number}"), connected)
    node.refusals = [errors.ChangeRefused("another membership change is in flight")]
    waiting = asyncio.create_task(cluster.member_add(MemberAddRequest([URL])))
    await asyncio.sleep(0)
    await cluster.member_add(MemberAddRequest(["http://n5:2380"]))
    with pytest.raises(errors.UnhealthyCluster):
        await waiting
    assert len(node.members()) == 5


async def test_a_removal_that_waited_for_another_is_checked_again(
    cluster: ClusterService, node: FakeNode
) -> None:
    """With one voter of four down, one active voter can be removed, but not two."""
    for number, connected in ((2, LONG), (3, LONG), (4, None)):
        node.add(info(number, name=f"n{number}"), connected)
    node.refusals = [errors.ChangeRefused("another membership change is in flight")]
    waiting = asyncio.create_task(cluster.member_remove(MemberRemoveRequest(2)))
    await asyncio.sleep(0)
    await cluster.member_remove(MemberRemoveRequest(3))
    with pytest.raises(errors.UnhealthyCluster):
        await waiting
    assert len(node.members()) == 3


async def test_a_change_that_stays_blocked_times_out() -> None:
    node = FakeNode(Config(election_timeout=500))
    await node.publish()
    node.refusals = [errors.ChangeRefused("another membership change is in flight")] * 100_000
    loop = asyncio.get_running_loop()
    begin, time = loop.time(), loop.time
    loop.time = lambda: begin + 1000 * (time() - begin)  # type: ignore[method-assign]
    with pytest.raises(errors.RequestTimedOut):
        await service(node).member_add(MemberAddRequest([URL]))


async def test_promoting_a_lagging_learner_fails_immediately(cluster: ClusterService, node: FakeNode) -> None:
    node.refusals = [errors.LearnerNotReady("learner 5 is at 3")]
    with pytest.raises(errors.LearnerNotReady):
        await cluster.member_promote(MemberPromoteRequest(5))


async def test_without_a_leader_promote_fails_and_add_times_out(
    cluster: ClusterService, node: FakeNode
) -> None:
    node.refusals = [errors.NoLeader("none"), errors.NoLeader("none")]
    with pytest.raises(errors.NoLeader):
        await cluster.member_promote(MemberPromoteRequest(5))
    with pytest.raises(errors.RequestTimedOut):
        await cluster.member_add(MemberAddRequest([URL]))


# ---------------------------------------------------------------- learners


@pytest.mark.parametrize(
    ("request_", "answered"),
    [
        (StatusRequest(), True),
        (SnapshotRequest(), True),
        (RangeRequest(b"a", serializable=True), True),
        (RangeRequest(b"a"), False),
        (PutRequest(b"a"), False),
        (TxnRequest(), False),
        (AlarmRequest(), False),
        (DefragmentRequest(), False),
        (MemberListRequest(), False),
        (MemberAddRequest(), False),
    ],
)
async def test_a_learner_serves_only_status_snapshot_and_serializable_range(
    node: FakeNode, request_: object, answered: bool
) -> None:
    check_learner(node, request_)  # type: ignore[arg-type]
    node.learners = (MEMBER,)
    if answered:
        check_learner(node, request_)  # type: ignore[arg-type]
    else:
        with pytest.raises(errors.NotSupportedForLearner):
            check_learner(node, request_)  # type: ignore[arg-type]
