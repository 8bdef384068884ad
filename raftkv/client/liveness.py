"""The rules for connections on which a client waits: a frozen member is as silent as an idle one.

A wait ends only on evidence of a fault, and there are two kinds:

- **Silence.** A stream from raftkv carries heartbeats, so it is lost once no byte has arrived for a while.
- **A probe.** Nothing arrives on an idle stream from etcd, or for a request that waits in a queue. So the
  client reads what they wait for. The evidence is that their address does not answer, or that the read finds
  something that should have arrived.

Which member answers a probe is no evidence of a fault: behind a load balancer, that can be any member.

etcd loads the values even for a read of keys only. So the probe of a watch first asks only for a header. It
reads the keys if another member than the stream's has answered, and something has been written.

A quiet stream is not simply reopened, because it would never get a progress notification and would fall
behind compaction. Progress requests cannot serve as heartbeats, because etcd's gateway is half duplex.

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

ProbedPairs = dict[bytes, "KeyValue"]
"""The pairs that a probe has read, by key and with the oldest first."""


class Subject:
    """What a stream or a request waits for. The probe of this base class only tests the address."""

    key = b"\0"
    """A waiter's own key, or one that a stream's user may read: a refusal would have no header."""
    queue = b""
    """The prefix of a lock's or an election's keys. Waits with the same one share a probe."""
    started = True
    """Whether silence is normal. Until a member has confirmed a stream, it has a timeout instead."""
    member = 0
    """The id of the member that serves a stream, once a response has named it."""
    is_due = False
    """Whether the last probe that read keys showed that a response should have arrived."""
    confirmed_at = -math.inf
    """When a stream's bytes, or a probe, last showed that it works."""

    def probe(self) -> "RangeRequest":
        """Return a linearizable read.

        It is no transaction, because a cancelled read-only one can crash etcd 3.5.1 (its issue 14110).
        """
        return _header_only(self.key)

    def may_be_due(self, revision: int) -> bool:
        """Return whether a stream's ``probe`` could find something new in a store at ``revision``."""
        return False

    def note_probe(self, pairs: ProbedPairs, revision: int) -> None:
        """Set ``is_due`` from the pairs that a probe has read at ``revision``."""


class Turn(Subject):
    """The turn of a ``lease`` in the queue ``name`` of a lock or election."""

    def __init__(self, name: bytes, lease: int) -> None:
        self.queue = name + b"/"
        self.key = b"%s%x" % (self.queue, lease)
        self._joined_at = 0  # the revision, once a probe has found the key
        self._was_probed = False

    def probe(self) -> "RangeRequest":
        """Return the read of the key and the one ahead of it, or of the whole queue until it is found."""
        from raftkv.schema.kv import SortOrder

        read = oldest_keys(self.queue, limit=0)
        if self._joined_at:
            read.max_create_revision, read.sort_order, read.limit = self._joined_at, SortOrder.DESCEND, 2
        return read

    def note_probe(self, pairs: ProbedPairs, revision: int) -> None:
        """Record that a response is due if the key is at the front of the queue, or not in it."""
        if self.key in pairs:
            self._joined_at = pairs[self.key].create_revision
            self.is_due = self.key == next(iter(pairs))
        else:
            self._joined_at = 0  # a request that is repeated after a login creates the key again
            self.is_due = self._was_probed  # at the first probe, the request may only just have been sent
        self._was_probed = True


def _header_only(key: bytes) -> "RangeRequest":
    """Return a read that loads no value. Its response names the member and the store's revision."""
    from raftkv.schema.kv import RangeRequest  # slow to import for a command

    return RangeRequest(key, count_only=True)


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
        self.place = 0
        """The index of a waiter's key among those that its last probe read."""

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


def _shared_read(waits: list[Wait]) -> "RangeRequest":
    """Return one read that covers the probes of all ``waits``."""
    reads = [wait.subject.probe() for wait in waits]
    if all(read.max_create_revision for read in reads):
        # Extend the last waiter's read to the first waiter. Keys between them can leave, but none can join.
        last = max(reads, key=lambda read: read.max_create_revision)
        last.limit += max(wait.place for wait in waits) - min(wait.place for wait in waits)
        return last
    if all(read == reads[0] for read in reads):
        return reads[0]
    return oldest_keys(waits[0].subject.queue, limit=0)


class Probe(Call):
    """The ``request`` that some ``waits`` share, and its retry state. It retries through an election."""

    def __init__(self, address: Endpoints, waits: list[Wait], *, reads_keys: bool = True) -> None:
        self.began_at = clock.now()
        super().__init__(address, self.began_at + PROBE_SECONDS, repeatable=True)
        self.waits = waits
        self.reads_keys = reads_keys
        self.is_inconclusive = False
        """Whether it has asked only for a header, which shows that the keys must be read too."""
        self.request = _shared_read(waits) if reads_keys else _header_only(waits[0].subject.key)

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
        """Yield the probes of one check: those of one stream, since streams take turns, and of each queue.

        The caller must report each probe as ``answered`` or ``failed`` before it takes the next.
        """
        queues: dict[bytes, list[Wait]] = {}
        for wait in sorted(self.waits.copy(), key=lambda wait: (wait.due_since, wait.probed_at)):
            if wait.subject.started and not wait.has_heartbeats:
                queues.setdefault(wait.subject.queue, []).append(wait)
        streams = queues.pop(b"", [])[:1]  # a watch has no queue
        if streams and streams[0].due_since == math.inf:
            yield (probe := Probe(self._address, streams, reads_keys=False))
            if not probe.is_inconclusive:
                streams = []
        for waits in [streams, *list(queues.values())[:MAX_QUEUES]]:
            if not self.waits.isdisjoint(waits):  # they may all have ended during an earlier probe
                yield Probe(self._address, waits)

    def answered(self, probe: Probe, reply: "RangeResponse") -> None:
        """End the waits that have received nothing, although two probes in a row found a response due."""
        now = clock.now()
        pairs = {pair.key: pair for pair in sorted(reply.kvs, key=lambda pair: pair.create_revision)}
        places = {key: place for place, key in enumerate(pairs)}
        member, revision = (reply.header.member_id, reply.header.revision) if reply.header else (0, 0)
        confirmed = {wait for wait in self.waits.copy() if member and wait.subject.member == member}
        for wait in probe.waits:
            has_received = wait.silent_since > min(wait.due_since, probe.began_at)
            is_alive = has_received or (member != 0 and member == wait.subject.member)
            wait.probed_at = now
            if not probe.reads_keys:
                probe.is_inconclusive = not is_alive and wait.subject.may_be_due(revision)
                if not probe.is_inconclusive:
                    confirmed.add(wait)
                continue
            wait.place = places.get(wait.subject.key, 0)
            wait.subject.note_probe(pairs, revision)
            if not wait.subject.is_due or is_alive:
                wait.due_since = math.inf
                confirmed.add(wait)
            elif wait.due_since == math.inf:
                wait.due_since = now
            else:
                # The other streams of its member need not wait for their own probes.
                frozen = wait.subject.member  # 0 if no response has named it
                others = {other for other in self.waits.copy() if frozen and other.subject.member == frozen}
                self._end({wait, *others}, silent_since=wait.due_since)
        for wait in confirmed:
            if not wait.has_heartbeats:
                wait.subject.confirmed_at = max(wait.subject.confirmed_at, probe.began_at)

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
