"""Where each message of the API goes over HTTP, and what a failed call is for a workload."""

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple

from raftkv.client import outcome
from raftkv.errors import RaftKvError
from raftkv.lab.workloads.outcomes import NotSent, WrongAnswer
from raftkv.schema import election, kv, lease, lock


class Route(NamedTuple):
    """A request's HTTP path and response type.

    A ``streamed`` response arrives as one line of a stream. A request that ``waits`` may block for as long as
    another client holds the lock or the leadership.
    """

    path: str
    reply: type
    streamed: bool = False
    waits: bool = False


ROUTES: dict[type, Route] = {
    kv.RangeRequest: Route("/v3/kv/range", kv.RangeResponse),
    kv.PutRequest: Route("/v3/kv/put", kv.PutResponse),
    kv.DeleteRangeRequest: Route("/v3/kv/deleterange", kv.DeleteRangeResponse),
    kv.TxnRequest: Route("/v3/kv/txn", kv.TxnResponse),
    kv.CompactionRequest: Route("/v3/kv/compaction", kv.CompactionResponse),
    lease.LeaseGrantRequest: Route("/v3/lease/grant", lease.LeaseGrantResponse),
    lease.LeaseRevokeRequest: Route("/v3/lease/revoke", lease.LeaseRevokeResponse),
    lease.LeaseKeepAliveRequest: Route("/v3/lease/keepalive", lease.LeaseKeepAliveResponse, streamed=True),
    lease.LeaseTimeToLiveRequest: Route("/v3/lease/timetolive", lease.LeaseTimeToLiveResponse),
    lease.LeaseLeasesRequest: Route("/v3/lease/leases", lease.LeaseLeasesResponse),
    lock.LockRequest: Route("/v3/lock/lock", lock.LockResponse, waits=True),
    lock.UnlockRequest: Route("/v3/lock/unlock", lock.UnlockResponse),
    election.CampaignRequest: Route("/v3/election/campaign", election.CampaignResponse, waits=True),
    election.ProclaimRequest: Route("/v3/election/proclaim", election.ProclaimResponse),
    election.LeaderRequest: Route("/v3/election/leader", election.LeaderResponse),
    election.ResignRequest: Route("/v3/election/resign", election.ResignResponse),
}
"""The route of every request that a workload may send."""

HTTP_OK = 200

SEEN_SECONDS = 1.0
POLL_SECONDS = 0.02

SeenRevision = Callable[[], int]
"""Returns the revision up to which some watcher has recorded all changes."""


def unlimited() -> int:
    """Return the highest possible revision, so that no compaction has to wait."""
    return 2**63 - 1


def route_of(message: Any) -> Route:
    """Return a request's route. A request that no workload sends is a bug in the harness."""
    assert type(message) in ROUTES, f"no route for {type(message).__name__}"
    return ROUTES[type(message)]


def workload_error(error: RaftKvError) -> Exception:
    """Convert a client error to the exception that a workload expects from its port.

    A request that was never sent becomes ``NotSent``. A complete response that does not match its request
    becomes ``WrongAnswer``, which is a finding and not a failure. For all other errors, the client's rules
    decide whether they are definite.
    """
    reason = error.__cause__ if isinstance(error, outcome.OutcomeUnknown) else error
    match reason:
        case outcome.Unreachable():
            return NotSent(str(reason))
        case outcome.WrongAnswer(status=status) if status == HTTP_OK:
            return WrongAnswer(str(reason))
    return error


async def delay_compaction(message: Any, seen: SeenRevision) -> None:
    """Delay a compaction until the watchers have recorded its revision. Raises ``NotSent`` on timeout.

    Otherwise the first clients after a restart could compact changes that no watcher has seen.
    """
    if not isinstance(message, kv.CompactionRequest):
        return
    clock = asyncio.get_running_loop().time
    deadline = clock() + SEEN_SECONDS
    while seen() < message.revision:
        if clock() >= deadline:
            raise NotSent(f"the watchers have not reached revision {message.revision} yet")
        await asyncio.sleep(POLL_SECONDS)
