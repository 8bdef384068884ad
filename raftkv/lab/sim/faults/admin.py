"""An operator's routine work: transfers, snapshots, backups, and membership changes at the leader."""

import asyncio
from functools import partial

from raftkv.errors import (
    ChangeRefused,
    LeaderMoving,
    NotLeader,
    RaftKvError,
    SnapshotDamaged,
)
from raftkv.lab.sim.faults.driver import (
    MEMBER,
    Driver,
    Effect,
    fault_kind,
    is_leader,
    one_of,
)
from raftkv.lab.sim.scenario import (
    Fault,
    member_number,
)
from raftkv.lab.sim.world.members import Member, peer_url
from raftkv.lab.sim.world.world import World
from raftkv.raft import ChangeKind, Part
from raftkv.server.node.node import Node
from raftkv.server.state.membership import MemberInfo
from raftkv.server.storage.snapshot_format import SnapshotDecoder

CHECK = "snapshot content"

FORMATS = ("raftkv", "etcd")


CHANGE_SECONDS = 3.0
"""Seconds for which the simulated operator retries a membership change."""

RETRY_SECONDS = 0.05
"""Seconds between retries."""


@fault_kind("transfer", MEMBER, part=Part.TRANSFER)
def _transfer(driver: Driver, fault: Fault) -> Effect:
    target, has_begun = member_number(fault.words[0]), False

    async def transfer(node: Node) -> None:
        nonlocal has_begun
        node.transfer_leadership(target)
        has_begun |= node.member_id != target

    leaders = [member for member in driver.world.members.values() if is_leader(member)]
    for member in leaders:
        assert member.node is not None, f"{member.name} leads"
        driver.world.run_in(member, partial(transfer, member.node), "transfer")
    return bool(leaders) and (lambda: has_begun)


@fault_kind("snapshot", MEMBER, part=Part.SNAPSHOTS)
def _snapshot(driver: Driver, fault: Fault) -> Effect:
    if (member := driver.member_of(fault)).node is not None:
        driver.world.run_in(member, member.node.snapshot_now, "snapshot")
    return member.node is not None


@fault_kind(
    "backup", MEMBER, one_of(FORMATS), draw=lambda random, member: (f"{member} {random.choice(FORMATS)}", 0)
)
def _backup(driver: Driver, fault: Fault) -> Effect:
    world, member = driver.world, driver.member_of(fault)
    if member.node is not None:
        world.run_in(member, partial(_save, world, member, member.node, fault.words[1]), "backup")
    return member.node is not None


async def _save(world: World, member: Member, node: Node, kind: str) -> None:
    """Check that the file is complete and, in raftkv's format, holds all that was applied before."""
    applied = node.applied_index
    async with node.etcd_backup() if kind == "etcd" else node.backup() as backup:
        content = await backup.file.read(0, backup.size + 1)
    if not content or len(content) != backup.size:
        world.fail(
            CHECK, f"{member.name} announced a backup of {backup.size} bytes, but wrote {len(content)}"
        )
    elif kind != "etcd":
        decoder = SnapshotDecoder("the backup")
        try:
            decoder.feed(content)
            decoder.finish()
        except SnapshotDamaged as error:
            world.fail(CHECK, f"{member.name} wrote a corrupt backup: {error}")
        if decoder.meta is not None and decoder.meta.snapshot.index < applied:
            world.fail(CHECK, f"{member.name} wrote a backup that lacks the applied entry {applied}")


@fault_kind("add", MEMBER, part=Part.MEMBERSHIP, adds=lambda words: words[0])
def _add(driver: Driver, fault: Fault) -> Effect:
    """Start a new member with an empty disk, and add it as a learner or directly as a voter."""
    if (number := member_number(fault.words[0])) in driver.world.members:
        return False
    driver.world.start(driver.world.add_member(number))
    return _change(driver, ChangeKind.ADD_VOTER if "voter" in fault.words else ChangeKind.ADD_LEARNER, number)


@fault_kind("promote", MEMBER, part=Part.MEMBERSHIP, strangers_from=0)
@fault_kind("remove", MEMBER, part=Part.MEMBERSHIP, strangers_from=0)
def _promote_or_remove(driver: Driver, fault: Fault) -> Effect:
    kind = ChangeKind.PROMOTE if fault.kind == "promote" else ChangeKind.REMOVE
    return _change(driver, kind, member_number(fault.words[0]))


def _change(driver: Driver, kind: ChangeKind, number: int) -> Effect:
    task = driver.world.loop.create_task(_request_change(driver, kind, number))
    driver.pending_changes.append(lambda: [] if task.done() else [(kind, number)])
    return lambda: task.done() and task.result()


async def _request_change(driver: Driver, kind: ChangeKind, number: int) -> bool:
    """Ask the leader for a change while it refuses, unless no majority could be healed after it."""
    info = MemberInfo(number, "", (peer_url(number),), (), is_learner=kind is ChangeKind.ADD_LEARNER)
    world, until = driver.world, driver.world.loop.now + CHANGE_SECONDS

    def may_retry() -> bool:
        return world.loop.now < until and world.healed_at is None

    while may_retry() and driver.may_change(kind, number):
        for member in [member for member in world.members.values() if is_leader(member)]:
            if member.node is None or not may_retry():
                continue
            try:
                await world.call_in(member, member.node.change_members(kind, info))
            except (ChangeRefused, NotLeader, LeaderMoving):
                continue
            except RaftKvError:
                return False  # the change is invalid or its outcome unknown, so do not retry
            return True
        await asyncio.sleep(RETRY_SECONDS)
    return False
