"""The Raft logs of a local cluster's members, as their debug endpoints report them."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

from raftkv.client import NoAnswer, SyncClient
from raftkv.client.errors import NOT_CAUGHT_UP
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.status import STATUS_PATH

LOG_PATH = "/raftkv/v1/log"

NO_ANSWER = "no answer"
CATCHING_UP = "not caught up"

MAX_COMPARED_ENTRIES = 1000
"""Uncommitted entries of a member that are fetched for comparison only. Later ones are not compared."""

Entry = dict[str, Any]


@dataclass
class MemberLog:
    """A member's state, and the fetched entries by index. ``problem`` says why there are none."""

    name: str
    problem: str = ""
    role: str = ""
    term: int = 0
    snapshot_index: int = 0
    first_index: int = 0
    commit_index: int = 0
    last_index: int = 0
    entries: dict[int, Entry] = field(default_factory=dict)

    def first_difference(self, other: MemberLog) -> int | None:
        """Return the first fetched index at which both logs have an entry, and not the same one."""
        for index in sorted(self.entries.keys() & other.entries.keys()):
            mine, theirs = self.entries[index], other.entries[index]
            # The terms decide, unless a flawed core has broken the Log Matching property.
            if any(mine.get(key) != theirs.get(key) for key in ("term", "request_id")):
                return index
        return None


def leader_of(logs: Sequence[MemberLog]) -> MemberLog | None:
    """Return the leader of the highest term that any of these members knows."""
    term = max(log.term for log in logs)
    return next((log for log in logs if log.role == "leader" and log.term == term), None)


def fetch_logs(clients: Mapping[str, SyncClient], count: int) -> tuple[list[MemberLog], range]:
    """Return the logs of the named members, and the last ``count`` indexes of the longest one.

    The logs also have the earlier entries at which they can differ: those that a member has not committed.
    """
    with ThreadPoolExecutor(max(1, len(clients))) as pool:
        logs = list(pool.map(_fetch_state, clients.keys(), clients.values()))
        last = max((log.last_index for log in logs), default=0)
        latest = range(max(1, last - count + 1), last + 1)
        uncommitted = [range(log.commit_index + 1, min(log.last_index + 1, latest.start)) for log in logs]
        wanted = {latest, *(indexes[:MAX_COMPARED_ENTRIES] for indexes in uncommitted)}
        return list(pool.map(lambda log: _with_entries(log, clients[log.name], wanted), logs)), latest


def _fetch_state(name: str, client: SyncClient) -> MemberLog:
    try:
        status = _get(client, STATUS_PATH)
    except RaftKvError as error:
        return _failed(name, error)
    return MemberLog(
        name,
        role=_role(status),
        term=status["term"],
        snapshot_index=status["snapshot_index"],
        first_index=status["first_index"],
        commit_index=status["commit_index"],
        last_index=status["last_index"],
    )


def _role(status: Mapping[str, Any]) -> str:
    if not int(status["leader"], 16):
        return "no leader"
    return "learner" if status["member_id"] in status["configuration"]["learners"] else str(status["role"])


def _with_entries(log: MemberLog, client: SyncClient, wanted: set[range]) -> MemberLog:
    if log.problem:
        return log
    for indexes in filter(None, wanted):
        start = indexes.start
        while start:
            try:
                page = _get(client, f"{LOG_PATH}?from={start}&to={indexes[-1]}&limit={len(indexes)}")
            except RaftKvError as error:
                return _failed(log.name, error)
            log.entries |= {entry["index"]: entry for entry in page["entries"]}
            # The member may have taken a snapshot since it reported its state.
            log.snapshot_index, log.first_index = page["snapshot_index"], page["first_index"]
            start = page["next"]
    return log


def _get(client: SyncClient, path: str) -> dict[str, Any]:
    answer = client.get_json(path)
    if "error" in answer:
        text = str(answer["error"])
        raise RaftKvError(CATCHING_UP if text.startswith(NOT_CAUGHT_UP) else text)
    return answer


def _failed(name: str, error: RaftKvError) -> MemberLog:
    return MemberLog(name, NO_ANSWER if isinstance(error, NoAnswer) else str(error))
