"""The event log: one line of text or JSON for each event of a member."""

import json
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import TextIO

from raftkv.server.config import LOG_LEVELS, Config
from raftkv.server.logs.sink import LogSink
from raftkv.server.logs.zap import zap_fields
from raftkv.trace import (
    AlarmCleared,
    AlarmRaised,
    CertificateRefused,
    ClientRefused,
    ConnectionsFull,
    DiskStalled,
    Event,
    FastPathOff,
    FaultsAllowed,
    FaultSet,
    FlagMismatch,
    ImportNotFinished,
    LargeTxnRefused,
    LogTruncated,
    LooseEnd,
    NewClusterForced,
    OpenToAll,
    PeerDown,
    PeerLostEntries,
    PeerRefused,
    PeerUrlsNotUpdated,
    RecordEnded,
    SlowStep,
    SnapshotDamaged,
    SnapshotFailed,
    StaleRevocationList,
    Stopped,
    SupervisorNotNotified,
    TornTailCut,
    UnsafeFlag,
    VoteCast,
    VoteNotCounted,
    WriteOverQuota,
    describe,
)

LEVEL_OF: Mapping[type, str] = {
    VoteCast: "debug",
    AlarmRaised: "warning",
    AlarmCleared: "warning",
    WriteOverQuota: "warning",
    OpenToAll: "warning",
    CertificateRefused: "warning",
    ClientRefused: "warning",
    StaleRevocationList: "warning",
    ConnectionsFull: "warning",
    FaultsAllowed: "warning",
    FaultSet: "warning",
    FlagMismatch: "warning",
    UnsafeFlag: "warning",
    FastPathOff: "warning",
    PeerUrlsNotUpdated: "warning",
    SupervisorNotNotified: "warning",
    ImportNotFinished: "warning",
    LargeTxnRefused: "warning",
    LogTruncated: "warning",
    LooseEnd: "error",
    NewClusterForced: "warning",
    PeerDown: "warning",
    PeerLostEntries: "warning",
    PeerRefused: "warning",
    DiskStalled: "warning",
    SnapshotDamaged: "error",
    SnapshotFailed: "warning",
    RecordEnded: "warning",
    SlowStep: "warning",
    TornTailCut: "warning",
    VoteNotCounted: "warning",
}
"""Levels other than info."""


def level_of(event: Event) -> str:
    """Return the name of an event's log level."""
    failed = isinstance(event, Stopped) and event.failed
    return "error" if failed else LEVEL_OF.get(type(event), "info")


class EventLog:
    """Writes events as log lines: one readable line each, as text or as JSON, to every stream."""

    def __init__(self, config: Config, stream: TextIO | LogSink, *more: TextIO | LogSink) -> None:
        self._name = config.name
        self._format = config.log_format
        self._threshold = LOG_LEVELS.index(config.log_level)
        self._streams = (stream, *more)
        self._failed_writes = 0
        self.member_names: Callable[[], Mapping[int, str]] = dict
        self.now: Callable[[], datetime] = lambda: datetime.now(UTC)

    def emit(self, event: Event) -> None:
        """Write an event, if its level is wanted. A line that cannot be written is dropped and counted."""
        level = level_of(event)
        if LOG_LEVELS.index(level) < self._threshold:
            return
        text = self.describe(event)
        at = self.now().isoformat(timespec="milliseconds").replace("+00:00", "Z")
        if self._format == "zap":
            fields = zap_fields(level, self.now(), text)
            fields |= {"member": self._name, "event": type(event).__name__}
            line = json.dumps(fields | event._asdict(), separators=(",", ":"))
        elif self._format == "json":
            fields = {"ts": at, "level": level, "member": self._name, "event": type(event).__name__}
            line = json.dumps({**fields, "msg": text, **event._asdict()})
        else:
            line = f"{at} {level:<7} {self._name}: {text}"
        for stream in self._streams:
            try:
                print(f"{line}\n", end="", file=stream, flush=True)  # one write, which no thread can split
            except OSError, ValueError:  # ValueError: the stream is closed, or cannot encode the line
                self._failed_writes += 1

    def describe(self, event: Event) -> str:
        """Return an event as a sentence, with members' names in place of their ids."""
        names = self.member_names()
        return describe(event, lambda member: names.get(member) or f"{member:x}", self._name)

    def dropped_lines(self) -> int:
        """Return how many lines were lost because the stream failed or did not keep up."""
        sinks = (stream for stream in self._streams if isinstance(stream, LogSink))
        return self._failed_writes + sum(sink.dropped_lines for sink in sinks)
