"""Per-method call metrics. As in etcd, calls to the JSON gateway count under their gRPC method."""

import asyncio
from collections.abc import Mapping
from types import TracebackType
from typing import Self

from raftkv.errors import NotSupportedForLearner, RaftKvError, TooManyRequests, TooManyStreams
from raftkv.schema.methods import METHODS, Method
from raftkv.server.api.status import DEADLINE_EXCEEDED, Status, learner_refusal, status_of, unavailable
from raftkv.server.runtime.gc import forget_frames
from raftkv.server.runtime.metrics import LIMIT_OF_ERROR, Histogram, Metrics

CODE_NAMES = (
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
)
"""Names of the gRPC status codes, indexed by code."""

OK, CANCELED, UNKNOWN = 0, 1, 2

DURATION_BUCKETS_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)

MAX_VERSIONS = 32
"""Distinct client versions that are counted separately; further ones count as "unknown"."""

MAX_VERSION_CHARS = 32
"""A longer version is truncated, since a client could otherwise fill a whole header with it."""

VERSION_HEADER = "Grpc-Metadata-client-api-version"
UNKNOWN_VERSION = "unknown"

COUNTED = tuple(method for method in METHODS if not method.is_concurrency)
"""The methods that etcd counts."""


def _count_error(error: RaftKvError | TimeoutError, metrics: Metrics) -> Status:
    """Return the status for ``error``, and count a rejection if the error reports a limit."""
    forget_frames(error)
    if isinstance(error, TimeoutError):
        return DEADLINE_EXCEEDED
    if (limit := LIMIT_OF_ERROR.get(type(error))) is not None:
        metrics.refuse(limit)
    return status_of(error)


def is_overloaded(error: Exception) -> bool:
    """Return whether a stream hit a limit and could resume at another member."""
    return isinstance(error, TooManyStreams | TooManyRequests)


class CallCounts:
    """Counters for one gRPC method. As in etcd, a request that cannot be decoded is not counted."""

    __slots__ = ("handled", "received", "received_bytes", "seconds", "sent", "sent_bytes", "started")

    def __init__(self) -> None:
        self.started = 0
        self.received = 0
        self.received_bytes = 0
        self.sent = 0
        self.sent_bytes = 0
        self.handled = [0] * len(CODE_NAMES)
        self.seconds = Histogram(DURATION_BUCKETS_SECONDS)


class Call:
    """Context manager that records one call's messages, status code and duration."""

    __slots__ = ("_begin", "_client_version", "_code", "_counts", "_metrics")

    def __init__(self, counts: CallCounts, metrics: Metrics, client_version: str = UNKNOWN_VERSION) -> None:
        self._client_version = client_version
        self._counts = counts
        self._metrics = metrics
        self._begin = metrics.now()
        self._code = OK

    def count_request(self, size: int) -> None:
        """Count a request of ``size`` bytes."""
        self._counts.received += 1
        self._counts.received_bytes += size

    def count_response(self, size: int) -> None:
        """Count a response of ``size`` bytes."""
        self._counts.sent += 1
        self._counts.sent_bytes += size

    def count_more_bytes(self, size: int) -> None:
        """Add ``size`` bytes to the last response."""
        self._counts.sent_bytes += size

    def count_line(self, text: bytes) -> None:
        """Count a piece of a line-delimited stream; a piece that ends in a newline completes a response."""
        self._counts.sent += text.endswith(b"\n")
        self._counts.sent_bytes += len(text)

    def fail(self, status: Status) -> Status:
        """Record that the call failed with ``status``, and return it."""
        self._code = status.code
        return status

    def reject(self, error: RaftKvError | TimeoutError) -> Status:
        """Record that the call failed with ``error``, and return the status for the client."""
        status = _count_error(error, self._metrics)
        if isinstance(error, NotSupportedForLearner):
            status = learner_refusal(self._client_version)
        return self.fail(status)

    def interrupt(self, error: RaftKvError | TimeoutError) -> Status:
        """Like ``reject``, for a stream: overload becomes Unavailable, so the client tries another member.

        etcd's Go clients resume a watch only after Unavailable or Internal (``isHaltErr``).
        """
        status = _count_error(error, self._metrics)
        return self.fail(unavailable(status.text) if is_overloaded(error) else status)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, RaftKvError):
            self.reject(error)
        elif error is not None:
            self._code = CANCELED if isinstance(error, asyncio.CancelledError) else UNKNOWN
        self.end()

    def end(self) -> None:
        """Record the status code and the duration of a call that is not used as a context manager."""
        self._counts.handled[self._code] += 1
        self._counts.seconds.observe(self._metrics.now() - self._begin)


class CallMetrics:
    """Counters for all methods. ``versions`` counts calls by call type and reported client version."""

    def __init__(self, metrics: Metrics) -> None:
        """Time calls with the clock of the node's metrics, and count rejections there."""
        self._metrics = metrics
        self.methods = {method: CallCounts() for method in COUNTED}
        self.versions: dict[tuple[str, str], int] = {}

    def of(self, method: Method) -> CallCounts:
        """Return a method's counters. Those of methods that etcd does not count are never exported."""
        return self.methods.get(method) or CallCounts()

    def reject(self, error: RaftKvError | TimeoutError) -> Status:
        """Return the status for an error that occurred before a call started."""
        return _count_error(error, self._metrics)

    def begin(self, counts: CallCounts, headers: Mapping[str, str], *, stream: bool = False) -> Call:
        """Count the start of a call, and return the context manager that records its outcome."""
        version = headers.get(VERSION_HEADER, UNKNOWN_VERSION)[:MAX_VERSION_CHARS]
        kind = "stream" if stream else "unary"
        try:
            self.versions[kind, version] += 1
        except KeyError:
            key = kind, version if len(self.versions) < MAX_VERSIONS else UNKNOWN_VERSION
            self.versions[key] = self.versions.get(key, 0) + 1
        counts.started += 1
        return Call(counts, self._metrics, version)
