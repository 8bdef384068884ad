"""The Raft logs of a local cluster's members: from their debug endpoints, or else from their files."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from raftkv.client import NoAnswer, SyncClient, Unreachable
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.errors import first_sentence
from raftkv.lab.cluster.status import STATUS_PATH
lazy from raftkv.lab.cluster.stored_log import StoredLog

LOG_PATH = "/raftkv/v1/log"

NO_ANSWER = "no answer"

MAX_COMPARED_ENTRIES = 1000
"""Uncommitted entries of a member that are fetched for comparison only. Later ones are not compared."""

Entry = dict[str, Any]


class LogSource(NamedTuple):
    """A member's data directory, and a client for it. Without a client, ``absence`` says why."""

    data: Path
    client: SyncClient | None = None
    absence: str = ""


@dataclass
class MemberLog:
    """A member's state, and the fetched entries by index. ``problem`` says why there are none.

    A log that is read from the member's files has no ``role``, and ``on_disk`` says why it was not asked.
    """

    name: str
    problem: str = ""
    role: str = ""
    term: int = 0
    snapshot_index: int = 0
    first_index: int = 0
    commit_index: int = 0
    last_index: int = 0
    entries: dict[int, Entry] = field(default_factory=dict)
    on_disk: str = ""

    def first_difference(self, other: MemberLog) -> int | None:
        """Return the first fetched index at which both logs have an entry, and not the same one."""
        for index in sorted(self.entries.keys() & other.entries.keys()):
            mine, theirs = self.entries[index], other.entries[index]
            # The terms decide, unless a flawed core has broken the Log Matching property.
            if any(mine.get(key) != theirs.get(key) for key in ("term", "request_id")):
                return index
        return None


def leader_of(logs: Sequence[MemberLog]) -> MemberLog | None:
    """Return the leader, unless a member that answers knows a higher term, or an entry has one."""
    terms = [log.term for log in logs if not log.on_disk]  # a candidate that has died deposes nobody
    term = max([0, *terms, *(entry["term"] for log in logs for entry in log.entries.values())])
    return next((log for log in logs if log.role == "leader" and log.term == term), None)


def fetch_logs(sources: Mapping[str, LogSource], count: int) -> tuple[list[MemberLog], range]:
    """Return the logs of the named members, and the last ``count`` indexes of the longest one.

    The logs also have the earlier entries at which they can differ: those that a member has not committed.
    """
    readers = [_Reader(name, source) for name, source in sources.items()]
    with ThreadPoolExecutor(len(readers)) as pool:
        logs = list(pool.map(_Reader.read_state, readers))
        last = max(log.last_index for log in logs)
        latest = range(max(1, last - count + 1), last + 1)
        uncommitted = [range(log.commit_index + 1, min(log.last_index + 1, latest.start)) for log in logs]
        wanted = {latest, *(indexes[:MAX_COMPARED_ENTRIES] for indexes in uncommitted)}
        return list(pool.map(lambda reader, log: reader.add_entries(log, wanted), readers, logs)), latest


class _Reader:
    """Reads one member's log in two steps. If the member fails to answer in either, it reads the files."""

    def __init__(self, name: str, source: LogSource) -> None:
        self._name = name
        self._source = source
        self._stored: StoredLog | None = None

    def read_state(self) -> MemberLog:
        """Return the log without its entries."""
        if self._source.client is None:
            return self._read_files(self._source.absence)
        try:
            status = _get(self._source.client, STATUS_PATH)
        except RaftKvError as error:
            return self._after_failure(error)
        indexes = (status[f"{name}_index"] for name in ("snapshot", "first", "commit", "last"))
        return MemberLog(self._name, "", _role(status), status["term"], *indexes)

    def add_entries(self, log: MemberLog, wanted: set[range]) -> MemberLog:
        """Return the result of ``read_state`` with the entries at the ``wanted`` indexes."""
        if log.role and self._source.client is not None:
            try:
                _fetch_entries(log, self._source.client, wanted)
            except RaftKvError as error:
                log = self._after_failure(error)
        if self._stored is not None:
            log.entries = {entry["index"]: entry for one in wanted for entry in self._stored.entries(one)}
        return log

    def _after_failure(self, error: RaftKvError) -> MemberLog:
        is_silent = isinstance(error, NoAnswer | Unreachable)
        return self._read_files(NO_ANSWER) if is_silent else MemberLog(self._name, str(error))

    def _read_files(self, reason: str) -> MemberLog:
        try:
            stored = self._stored = StoredLog(self._source.data)
        except (RaftKvError, OSError) as error:
            problem = f"its log on disk cannot be read: {first_sentence(str(error))}"
            return MemberLog(self._name, problem, on_disk=reason)
        indexes = stored.snapshot_index, stored.first_index, stored.commit_index, stored.last_index
        return MemberLog(self._name, "", "", stored.term, *indexes, on_disk=reason)


def _role(status: Mapping[str, Any]) -> str:
    if not int(status["leader"], 16):
        return "no leader"
    return "learner" if status["member_id"] in status["configuration"]["learners"] else str(status["role"])


def _fetch_entries(log: MemberLog, client: SyncClient, wanted: set[range]) -> None:
    for indexes in filter(None, wanted):
        start = indexes.start
        while start:
            page = _get(client, f"{LOG_PATH}?from={start}&to={indexes[-1]}&limit={len(indexes)}")
            log.entries |= {entry["index"]: entry for entry in page["entries"]}
            # The member may have taken a snapshot since it reported its state.
            log.snapshot_index, log.first_index = page["snapshot_index"], page["first_index"]
            start = page["next"]


def _get(client: SyncClient, path: str) -> dict[str, Any]:
    answer = client.get_json(path)
    if "error" in answer:
        raise RaftKvError(str(answer["error"]))
    return answer
