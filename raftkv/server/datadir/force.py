"""``--force-new-cluster``: turning one surviving member into a new one-member cluster."""

import secrets
from contextlib import AsyncExitStack, suppress

from raftkv.platform import files
from raftkv.server.config import Config, cluster_id, member_id
from raftkv.server.datadir.bootstrap import write_new_cluster
from raftkv.server.datadir.identity import check_not_another_member, current_peer_urls
from raftkv.server.datadir.layout import OLD_MEMBER_PREFIX, DataDir, create_force_guard
from raftkv.server.datadir.offline import replay_log
from raftkv.server.state.membership import MemberInfo
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.wal import LOCK_NAME
from raftkv.trace import NewClusterForced


async def force_new_cluster(config: Config, disk: Disk, directory: DataDir) -> NewClusterForced:
    """Replace the member in a locked directory with the only member of a new cluster that has the same data.

    The ids are random, so the former members are refused, and so is any other survivor that is forced too.
    The old files are renamed, not deleted. Raises DataDirInUse, ConfigError, and the errors of ``replay_log``
    and ``check_not_another_member``.
    """
    directory.check_replaceable()
    async with AsyncExitStack() as stack:
        lock = await disk.lock(f"{directory.wal}/{LOCK_NAME}")
        stack.push_async_callback(lock.release)
        machine, old, last, term = await replay_log(disk, directory)
        check_not_another_member(config, old, machine.membership.members())
        recorded = next((one for one in machine.membership.members() if one.id == old.member_id), None)
        urls = current_peer_urls(config, recorded) if recorded else config.initial_advertise_peer_urls
        own = MemberInfo(member_id(urls, secrets.token_hex()), config.name, urls, (), is_learner=False)
        new = Metadata(cluster_id([own.id]), own.id, own.name)
        try:
            await create_force_guard(disk, directory.draft)
            # Index and term keep growing, because clients compare them with those they saw before.
            await write_new_cluster(
                disk, directory.draft, machine, [own], new, index=last.index + 1, term=term + 1
            )
        except BaseException:
            with suppress(OSError):
                directory.discard_draft()
            raise
        old_data = f"{directory.path}/{OLD_MEMBER_PREFIX}{new.cluster_id:x}"
        if not files.CAN_RENAME_BUSY_DIRECTORY:
            await lock.release()  # the caller's lock on the data directory still keeps other members out
        await disk.rename(directory.member, old_data)
        await disk.sync_directory(directory.path)
        await directory.install_draft(disk)
    return NewClusterForced(old.cluster_id, new.cluster_id, last.index, old_data)
