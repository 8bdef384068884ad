"""The asyncio client."""

import math
from collections.abc import Iterable, Sequence
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Self, Unpack

from raftkv.client import ops
from raftkv.client.arguments import (
    LeaseRef,
    credentials,
    duration,
    flag,
    id_of_lease,
    instance,
    integer,
    ttl_seconds,
    wrong_type,
)
from raftkv.client.cluster import Cluster
from raftkv.client.election import Election
from raftkv.client.endpoint import Endpoints
from raftkv.client.errors import Refused
from raftkv.client.http import Http
from raftkv.client.keys import Text, as_bytes, prefix_of, range_of, shown
from raftkv.client.lease import Leases, PendingLease
from raftkv.client.lock import Acquisition, Held, lock, take_if_free
from raftkv.client.ops import PutOptions, RangeOptions
from raftkv.client.ranges import read_range
from raftkv.client.results import Deleted, Found, Written, deleted, revision_of, written
from raftkv.client.txn import Txn
from raftkv.client.watch import Watch
from raftkv.schema.kv import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeResponse,
    KeyValue,
    PutResponse,
    RangeResponse,
    RequestOp,
)
from raftkv.schema.watch import FilterType, WatchCreateRequest
from raftkv.tls.trust import Tls

if TYPE_CHECKING:
    from raftkv.client.live_copy import LiveCopy


class Client:
    """An asyncio client for a raftkv or etcd cluster, over the JSON gateway.

    Use it in ``async with``, or call ``close`` at the end. ``endpoints`` is one client URL or a list. A call
    goes to the member that responded last, and fails over to the next. ``timeout`` is in seconds, for one
    call including its retries; with None, calls wait through any outage. ``login`` is a user name and
    password. ``tls`` holds the certificates for https. Keys and values are bytes, or str encoded as UTF-8;
    results are bytes.

    Calls raise the exceptions of ``raftkv.client.errors``. A write that may have taken effect is never
    retried: it raises ``OutcomeUnknown``.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        timeout: float | None = 10.0,
        login: tuple[str, str] | None = None,
        tls: Tls | None = None,
    ) -> None:
        if tls is not None:
            instance("tls", tls, Tls, "a raftkv.client.Tls")
        members = Endpoints(endpoints, "http" if tls is None else "https")
        seconds = math.inf if timeout is None else duration("timeout", timeout)
        self._http = Http(members, seconds, credentials(login), tls)
        self._leases = Leases(self._http)
        self.cluster = Cluster(self._http)
        """The membership API."""

    async def __aenter__(self) -> Self:
        await self._http.open()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections. Leases are no longer renewed, and expire by themselves.

        Tasks that have been cancelled first get a few seconds to leave the blocks of their locks and leases.
        """
        await self._http.close()

    async def get(self, key: Text, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """Read one key, or return None if it does not exist.

        A nonzero ``revision`` reads the past. A ``serializable`` read is served from one member's state and
        may be stale.
        """
        request = ops.get(key, revision=revision, serializable=serializable).request_range
        answer = await self._http.call("/v3/kv/range", request, RangeResponse, repeatable=True)
        return answer.kvs[0] if answer.kvs else None

    async def get_range(self, start: Text, end: Text | None = None, **options: Unpack[RangeOptions]) -> Found:
        """Read the keys in [start, end), or all keys from ``start`` if ``end`` is None."""
        return await self._range(ops.get_range(start, end, **options))

    async def get_prefix(self, prefix: Text, **options: Unpack[RangeOptions]) -> Found:
        """Read the keys that begin with ``prefix``."""
        return await self._range(ops.get_prefix(prefix, **options))

    async def put(
        self, key: Text, value: Text = b"", *, ttl: int | None = None, **options: Unpack[PutOptions]
    ) -> Written:
        """Write one key.

        With ``ttl``, the key gets a new lease that is not renewed, and is deleted after that many seconds.
        """
        request = ops.put(key, value, **options).request_put
        assert request is not None
        send = partial(self._http.call, "/v3/kv/put", request, PutResponse, repeatable=False)
        if ttl is None:
            return written(await send())
        if request.lease or request.ignore_lease:
            raise TypeError("ttl cannot be combined with lease or ignore_lease")
        if (seconds := ttl_seconds(ttl)) <= 0:
            raise ValueError(f"ttl must be above 0 seconds, not {ttl}")
        lease = await self._leases.grant(seconds, renew=False)
        request.lease = lease.id
        try:
            return written(await send())
        except Refused:
            await lease.release()
            raise

    async def delete(self, key: Text, *, prev_kv: bool = False) -> Deleted:
        """Delete one key."""
        return await self._delete(ops.delete(key, prev_kv=prev_kv))

    async def delete_range(self, start: Text, end: Text | None = None, *, prev_kv: bool = False) -> Deleted:
        """Delete the keys in [start, end), or all keys from ``start`` if ``end`` is None."""
        return await self._delete(ops.delete_range(start, end, prev_kv=prev_kv))

    async def delete_prefix(self, prefix: Text, *, prev_kv: bool = False) -> Deleted:
        """Delete the keys that begin with ``prefix``."""
        return await self._delete(ops.delete_prefix(prefix, prev_kv=prev_kv))

    def txn(self) -> Txn:
        """Start building a transaction. Nothing is sent before its ``commit``."""
        return Txn(self._http)

    async def compact(self, revision: int, *, physical: bool = False) -> int:
        """Discard the history before ``revision``, and return the current revision.

        With ``physical``, wait until the member has freed it. Raises Compacted if it is already discarded.
        """
        request = CompactionRequest(
            revision=integer("revision", revision), physical=flag("physical", physical)
        )
        reply = await self._http.call("/v3/kv/compaction", request, CompactionResponse, repeatable=False)
        return revision_of(reply.header)

    def watch(
        self,
        key: Text,
        end: Text | None = None,
        *,
        prefix: bool = False,
        start_revision: int = 0,
        prev_kv: bool = False,
        filters: Sequence[FilterType] = (),
    ) -> Watch:
        """Return a watch of a key, of [key, end), or with ``prefix`` of all keys that begin with ``key``.

        ``start_revision`` is the first revision to deliver; 0 starts with the next change. ``prev_kv`` adds
        each key's previous pair. ``filters`` are event types to omit.
        """
        first, last = as_bytes("key", key), b""
        if flag("prefix", prefix):
            first, last = prefix_of(key)
        elif end is not None:
            first, last = range_of(key, end)
        request = WatchCreateRequest(
            key=first,
            range_end=last,
            start_revision=integer("start_revision", start_revision),
            prev_kv=flag("prev_kv", prev_kv),
            filters=_filter_list(filters),
        )
        return Watch(self._http, request)

    def live_copy(self, prefix: Text) -> "LiveCopy":
        """Return a copy of the keys under ``prefix`` that follows the store. Use it in ``async with``."""
        from raftkv.client.live_copy import LiveCopy  # the course's site has this module, but not that one

        return LiveCopy(self._http, prefix)

    def lease(self, ttl: int, *, lease_id: int | LeaseRef = 0) -> PendingLease:
        """Grant a lease of ``ttl`` seconds that is renewed in the background.

        Use ``await`` or ``async with``.
        If ``lease_id`` is 0, the server chooses one. The server may grant a longer TTL.
        """
        return PendingLease(self._leases, ttl_seconds(ttl), id_of_lease("lease_id", lease_id))

    def lock(self, name: Text, *, ttl: int = 10, timeout: float | None = None) -> Acquisition[Held]:
        """Return a distributed lock for ``async with``.

        If this client stops renewing the lock's lease, others can acquire it after ``ttl`` seconds. Entering
        raises LockTimeout after ``timeout`` seconds, or the error of an outage that has outlasted the
        client's timeout by then; 0 succeeds only if the lock is free.
        """
        return lock(self._http, self._leases, as_bytes("name", name), ttl, timeout)

    def try_lock(self, name: Text, *, ttl: int = 10) -> Acquisition[Held | None]:
        """Return a lock that does not wait: ``async with`` gives None if another client holds it."""
        key = as_bytes("name", name)
        attempt = partial(take_if_free, self._http, key, b"")
        return Acquisition(self._leases, f"the lock {shown(key)}", ttl, attempt, timeout=0)

    def election(self, name: Text) -> Election:
        """Return the election with this name."""
        return Election(self._http, self._leases, name)

    async def _range(self, op: RequestOp) -> Found:
        assert op.request_range is not None
        return await read_range(self._http, op.request_range)

    async def _delete(self, op: RequestOp) -> Deleted:
        request, path = op.request_delete_range, "/v3/kv/deleterange"
        return deleted(await self._http.call(path, request, DeleteRangeResponse, repeatable=False))


def _filter_list(filters: object) -> list[int]:
    if isinstance(filters, str | bytes) or not isinstance(filters, Iterable):
        raise wrong_type("filters", "a list of FilterType", filters)
    return [integer("each of filters", one, "a FilterType") for one in filters]
