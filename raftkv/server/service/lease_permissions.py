"""Authorization of keepalives: the caller needs write permission on every key of the lease, as in etcd."""

import asyncio
from itertools import islice

from raftkv.errors import PermissionDenied
from raftkv.schema.lease import LeaseRevokeRequest
from raftkv.server.node.node import Node
from raftkv.server.service.principal import current_principal
from raftkv.server.state.auth.permissions import Ranges, check_request
from raftkv.server.state.mvcc.versions import LEASE

KEYS_PER_SLICE = 1000
"""Keys checked in one turn of the event loop. A lease with more unchecked keys is scanned in slices."""

MAX_DENIALS = 1000
"""Remembered denials; beyond this number all are forgotten."""


class RenewalCheck:
    """Permission check for the keepalives that one member receives.

    ``Ranges.leases`` records up to which revision a user may write a lease's keys, so a repeated keepalive
    looks only at the keys written since.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._scanning = asyncio.Lock()  # a scan copies the list of keys, so only one runs at a time
        self._denials: dict[tuple[str, int], bytes] = {}  # user and lease -> the key at which a scan failed

    async def check(self, lease: int) -> None:
        """Raise PermissionDenied unless the caller may renew a lease.

        Also raises what ``Node.read_barrier`` and ``AuthStore.check_user`` raise.
        """
        if self._ranges() is None:
            return
        await self._catch_up()
        if self._check_quickly(lease):
            return
        async with self._scanning:
            if not self._check_quickly(lease):
                await self._scan(lease)

    async def _catch_up(self) -> None:
        """Pass a read barrier: the leader renews without knowing the caller, and this member may lag.

        A member that cannot write its log cannot catch up. It decides on the state that it has, as etcd
        always does, because waiting would let the lease of a live client expire.
        """
        node = self._node
        barrier = asyncio.ensure_future(node.read_barrier())
        try:
            while not barrier.done():
                await asyncio.wait({barrier}, timeout=node.config.heartbeat_interval / 1000)
                if not barrier.done() and (node.is_disk_stalled or not node.wal.has_room):
                    return
            barrier.result()
        finally:
            barrier.cancel()

    def _ranges(self) -> Ranges | None:
        return self._node.machine.auth.ranges_of(current_principal())

    def _check_quickly(self, lease: int) -> bool:
        """Return True if the renewal is allowed, False if only a scan can tell. Raises PermissionDenied."""
        ranges, store = self._ranges(), self._node.machine.store
        if ranges is None:
            return True
        denied = self._denials.get((current_principal().user, lease))
        if denied is not None and denied not in ranges.write:
            version = store.table.live(denied)
            if version is not None and version[LEASE] == lease:
                raise PermissionDenied
        unchecked = store.table.attached_since(lease, ranges.leases.get(lease, 0))
        if next(islice(unchecked, KEYS_PER_SLICE, None), None) is not None:
            return False
        check_request(ranges, LeaseRevokeRequest(lease), store)  # a revocation needs the same permission
        return True

    async def _scan(self, lease: int) -> None:
        """Check the keys that the lease has now against the permissions that the caller has now."""
        ranges, store, user = self._ranges(), self._node.machine.store, current_principal().user
        assert ranges is not None, "root needs no scan"
        revision, keys = store.revision, store.table.attachments.unsorted_keys_of(lease)
        for start in range(0, len(keys), KEYS_PER_SLICE):
            await asyncio.sleep(0)
            for key in keys[start : start + KEYS_PER_SLICE]:
                if key not in ranges.write:
                    if len(self._denials) >= MAX_DENIALS:
                        self._denials.clear()
                    self._denials[user, lease] = key
                    raise PermissionDenied
        ranges.leases[lease] = max(revision, ranges.leases.get(lease, 0))
