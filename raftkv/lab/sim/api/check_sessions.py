"""Checks of locks and elections against the reference model. All raise CheckFailed."""

from raftkv.errors import RaftKvError, SessionExpired
from raftkv.lab.sim.api.check_calls import mismatch
from raftkv.lab.sim.api.history import History
from raftkv.lab.sim.api.record import ApiRecord, StreamRecord, StreamReply
from raftkv.lab.sim.api.sessions import ELECTION
from raftkv.lab.sim.api.store_model import State, select
from raftkv.lab.sim.failure import CheckFailed
from raftkv.lab.sim.world.calls import ApiCall
from raftkv.schema.election import CampaignRequest
from raftkv.schema.kv import KeyValue
from raftkv.schema.lock import LockRequest
from raftkv.text.values import plain

QUEUE = "model lock"

STUCK_SECONDS = 12.0
"""Age in seconds from which a lock request can no longer be waiting for its own proposal."""


def _owner(state: State, name: bytes) -> KeyValue | None:
    """Return the oldest key in the queue of a lock or an election."""
    queue = select(state, name + b"/", name + b"0")  # all keys under "name/", since "0" follows "/"
    return min(queue, key=lambda kv: kv.create_revision, default=None)


def check_contenders(history: History, record: ApiRecord) -> None:
    """Check that a lock or a leadership goes to the oldest contender, which is not left waiting.

    A *contender* is a Lock or Campaign call. It queues by creating a key, and the oldest key wins.
    """
    for call in record.calls:
        if not isinstance(call.request, LockRequest | CampaignRequest):
            continue
        key = b"%s/%x" % (call.request.name, call.request.lease)  # the contender's key in the queue
        if call.ended is None:
            _check_waiting(history, record, call, key)
        elif isinstance(call.result, SessionExpired):
            # That error is true only if the key was missing in some state during the call.
            if all(key in state.store.now for state in history.between(call.floor, call.after)):
                raise mismatch(call, "its key existed all the time", QUEUE)
        elif call.result is not None and not isinstance(call.result, RaftKvError):
            _check_winner(history, call, key)


def _check_winner(history: History, call: ApiCall, key: bytes) -> None:
    """Check that the contender ``key``, whose lock request or campaign succeeded, was first in the queue."""
    name = call.request.name
    if isinstance(call.request, LockRequest):
        # The key must have been the oldest at the revision of the response.
        owner = _owner(history.revisions.get(call.result.header.revision, {}), name)
        if owner is None or not owner.key == key == call.result.key:
            raise mismatch(call, f"at that revision the lock's owner is {plain(owner or 'nobody')}", QUEUE)
    else:
        # The response names the key's create revision. No older key may be left when the call ends.
        leader = call.result.leader
        contender = history.revisions.get(leader.rev, {}).get(key)
        if contender is None or (leader.key, leader.rev) != (key, contender.create_revision):
            raise mismatch(call, "its key was not created at that revision", QUEUE)
        owner = _owner(history.states[call.after].store.now, name)
        if owner is not None and owner.create_revision < leader.rev:
            raise mismatch(call, f"the leader was still {plain(owner)}", QUEUE)


def _check_waiting(history: History, record: ApiRecord, call: ApiCall, key: bytes) -> None:
    """Check that an unanswered contender has not been first in the queue ever since its member settled."""
    # An index that the client must have seen by now; None if the call is recent or the member unhealthy.
    index = record.settled_index(call.member, call.begun + STUCK_SECONDS)
    if index is not None:
        owners = [
            _owner(state.store.now, call.request.name) for state in history.between(index, record.committed)
        ]
        if all(owner is not None and owner.key == key for owner in owners):
            raise CheckFailed(
                QUEUE,
                f"c{call.client} still waits on the healthy n{call.member}, although {plain(key)} is first",
                **call.facts(),
            )


def check_observer(history: History, record: ApiRecord, stream: StreamRecord) -> None:
    """Check that an election's observer sees real leaders in order, and finally the current one."""

    def failure(problem: str, reply: StreamReply | None = None) -> CheckFailed:
        detail = f"the observer c{stream.client} on n{stream.member} {problem}"
        at, answer = (reply.at, reply.response) if reply else (None, None)
        return CheckFailed(QUEUE, detail, at, **stream.wire.call.facts(answer=answer))

    last_seen = (0, 0)  # a leader's create and mod revision, which grow with each leader and proclamation
    for reply in stream.received:
        kv = reply.response.kv
        revisions = range(kv.mod_revision, reply.response.header.revision + 1)
        if not any(_owner(history.revisions.get(revision, {}), ELECTION) == kv for revision in revisions):
            raise failure(f"saw {plain(kv)}, which was not the leader", reply)
        if (kv.create_revision, kv.mod_revision) <= last_seen:
            raise failure(f"saw {plain(kv)} again or after a later leader", reply)
        last_seen = (kv.create_revision, kv.mod_revision)
    index = record.settled_index(stream.member, stream.opened)
    if stream.is_open and index is not None:
        leader = _owner(history.states[index].store.now, ELECTION)
        still_leads = leader == _owner(history.states[-1].store.now, ELECTION)
        if leader is not None and still_leads and last_seen < (leader.create_revision, leader.mod_revision):
            raise failure(f"never saw the leader {plain(leader)}, although its member is healthy")
