"""The fault ``backup``: an operator saves a member's state to a file while the run goes on."""

from functools import partial

from raftkv.errors import SnapshotDamaged
from raftkv.lab.sim.faults.kinds import MEMBER, FaultKind, Injector, one_of
from raftkv.lab.sim.scenario import Fault
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.server.node.node import Node
from raftkv.server.storage.snapshot_format import SnapshotDecoder

CHECK = "snapshot content"

FORMATS = ("raftkv", "etcd")


def _inject(driver: Injector, fault: Fault) -> None:
    member = driver.member_of(fault)
    if member.node is not None:
        driver.world.run_in(
            member, partial(_save, driver.world, member, member.node, fault.words[1]), "backup"
        )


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


BACKUP_FAULTS = {"backup": FaultKind(_inject, (MEMBER, one_of(FORMATS)))}
