"""The rules for connections on which a client waits: a frozen member is as silent as an idle one.

A wait ends only on evidence of a fault, and there are two kinds:

- **Silence.** A stream from raftkv carries heartbeats, so it is lost once no byte has arrived for a while.
- **A probe.** Nothing arrives on an idle stream from etcd, or for a request that waits in a queue. So the
  client reads what they wait for. The evidence is that their address does not answer, or that the read finds
  something that should have arrived.

Which member answers a probe is no evidence of a fault: behind a load balancer, that can be any member.

This module does no I/O.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from raftkv.client.classification import classify
from raftkv.client.endpoint import Endpoints
from raftkv.client.errors import NoAnswer, Unreachable
from raftkv.client.keys import prefix_of
from raftkv.client.retry import Call
from raftkv.errors import RaftKvError
from raftkv.platform import clock

if TYPE_CHECKING:
    from raftkv.schema.kv import KeyValue, RangeRequest, RangeResponse

HEARTBEAT_SECONDS = 8.0
"""A stream that was promised heartbeats is lost after this much silence. They come every three seconds."""

CHECK_SECONDS = 5.0
"""Seconds between the checks of an address at which something waits."""

PROBE_SECONDS = 5.0
"""An address that gives a probe no response for this long has stopped serving."""

MAX_QUEUES = 10
"""Queues that one check reads. If a client waits in more, they take turns."""

Found = dict[bytes, "KeyValue"]
"""The pairs that a probe has read, by key and in the order of its response."""


class Subject:
    """What a stream or a request waits for. The probe of this base class only tests the address."""

    queue = b""
    """The prefix of a lock's or an election's keys. Waits with the same one share a probe."""
    started = True
    """Whether silence is normal. Until a member has confirmed a stream, it has a timeout instead."""
    member = 0
    """The id of the member that serves a stream, once a response has named it."""

    def probe(self) -> "RangeRequest":
        """Return a linearizable read.

        It is no transaction, because a cancelled read-only one can crash etcd 3.5.1 (its issue 14110).
        """
        from raftkv.schema.kv import RangeRequest  # slow to import for a command

        return RangeRequest(key=b"\0", count_only=True)

    def is_due(self, found: Found) -> bool:
        """Record the result of a probe, and return whether it shows that a response should have arrived."""
        return False


class Turn(Subject):
    """The turn of a ``lease`` in the queue ``name`` of a lock or election."""

    def __init__(self, name: bytes, lease: int) -> None:
        self.queue = name + b"/"
        self._key = b"%s%x" % (self.queue, lease)
        self._joined_at = 0  # the revision, once a probe has found the key
        self._was_missing = False

    def probe(self) -> "RangeRequest":
        """Return the read of the whole queue until the key has been found, and then of the oldest key."""
        return oldest_keys(self.queue, limit=1 if self._joined_at else 0)

    def is_due(self, found: Found) -> bool:
        """Return whether nobody is ahead in the queue, or the request has still not reached it."""
        if self._key in found:
            self._joined_at = found[self._key].create_revision
        if not self._joined_at:
            was_missing, self._was_missing = self._was_missing, True  # it may only just have been sent
            return was_missing
        holder = next(iter(found.values()), None)
        return holder is None or holder.create_revision >= self._joined_at


def oldest_keys(queue: bytes, limit: int = 1) -> "RangeRequest":
    """Return the read of the oldest keys with the prefix ``queue``. The first is that of the holder."""
    from raftkv.schema.kv import RangeRequest, SortOrder, SortTarget

    start, end = prefix_of(queue)
    return RangeRequest(
        start, end, limit=limit, sort_order=SortOrder.ASCEND, sort_target=SortTarget.CREATE, keys_only=True
    )


class Wait:
    """A stream or a blocked request. ``interrupt`` stops it, after which it raises ``reason``."""

    def __init__(self, subject: Subject | None, interrupt: Callable[[], object] = lambda: None) -> None:
        self.interrupt = interrupt
        self.reason: RaftKvError | None = None
        self.subject = subject or Subject()
        self.silent_since = clock.now()
        """When the last byte arrived, or infinity while a response waits for its reader."""
        self.has_heartbeats = False
        """Whether its stream carries heartbeats. If so, silence shows a fault, and it needs no probes."""
        self.due_since = math.inf
        """When a probe first showed that a response is due."""
        self.probed_at = self.silent_since

    def end(self, reason: RaftKvError) -> None:
        """Make the wait fail."""
        self.reason = self.reason or reason
        self.interrupt()


def _shows_an_outage(failure: BaseException | None) -> bool:
    """Return whether a failed probe means that the member's open connections are useless too.

    A member that resets or rejects a request may only be full. If it is dead, those connections break too.
    """
    if isinstance(failure, Unreachable | NoAnswer):
        return _shows_an_outage(failure.__cause__)
    if isinstance(failure, RaftKvError):
        return classify(failure).is_outage
    return isinstance(failure, TimeoutError)


class Probe(Call):
    """The ``request`` that some ``waits`` share, and its retry state. It retries through an election."""

    def __init__(self, address: Endpoints, waits: list[Wait]) -> None:
        self.began_at = clock.now()
        super().__init__(address, self.began_at + PROBE_SECONDS, repeatable=True)
        self.waits = waits
        # A limit of 0 reads the whole queue, which serves all waits.
        self.request = min((wait.subject.probe() for wait in waits), key=lambda read: read.limit)

    def heard(self, now: float) -> float:
        """Let a response that is arriving take as long as it needs."""
        super().heard(now)
        return math.inf

    def after(self, failure: RaftKvError, now: float) -> float:
        """Retry only failures that would show an outage."""
        with suppress(RaftKvError):
            if _shows_an_outage(failure):
                return super().after(failure, now)
        raise failure


class Monitor:
    """The checks of the ``waits`` at one address, which the client makes every ``CHECK_SECONDS``."""

    def __init__(self, address: Endpoints) -> None:
        self.waits: set[Wait] = set()
        self._address = address

    def check(self) -> Iterator[Probe]:
        """Yield the probes of one check: one for each queue, and one for all streams, which take turns."""
        queues: dict[bytes, list[Wait]] = {}
        for wait in sorted(self.waits.copy(), key=lambda wait: (wait.due_since, wait.probed_at)):
            if wait.subject.started and not wait.has_heartbeats:
                queues.setdefault(wait.subject.queue, []).append(wait)
        streams = queues.pop(b"", [])  # a watch has no queue
        for waits in [streams[:1], *list(queues.values())[:MAX_QUEUES]]:
            if not self.waits.isdisjoint(waits):  # they may all have ended during an earlier probe
                yield Probe(self._address, waits)

    def answered(self, probe: Probe, reply: "RangeResponse") -> None:
        """End the waits that have received nothing, although two probes in a row found a response due."""
        found, now = {pair.key: pair for pair in reply.kvs}, clock.now()
        member = reply.header.member_id if reply.header else 0
        for wait in probe.waits:
            has_received = wait.silent_since > min(wait.due_since, probe.began_at)
            is_alive = has_received or (member != 0 and member == wait.subject.member)
            if not wait.subject.is_due(found) or is_alive:
                wait.due_since = math.inf
            elif wait.due_since == math.inf:
                wait.due_since = now
            else:
                # The other streams of its member need not wait for their own probes.
                frozen = wait.subject.member  # 0 if no response has named it
                others = {other for other in self.waits.copy() if frozen and other.subject.member == frozen}
                self._end({wait, *others}, silent_since=wait.due_since)
            wait.probed_at = now

    def failed(self, probe: Probe, error: RaftKvError) -> None:
        """End all silent waits if a failed probe shows an outage."""
        for wait in probe.waits:
            wait.probed_at, wait.due_since = clock.now(), math.inf
        if _shows_an_outage(error):
            self._end(self.waits.copy(), silent_since=probe.began_at)

    def _end(self, waits: set[Wait], *, silent_since: float) -> None:
        for wait in waits & self.waits:
            if wait.silent_since <= silent_since and not wait.has_heartbeats:
                wait.end(NoAnswer(f"{self._address.all[0].url}: the member stopped serving"))
