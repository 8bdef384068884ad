"""The reference change log: every node is watched for the whole run, and all must report the same.

Each node has a watcher, which connects to its direct URL and resumes after each failure. Every revision has
at least one change, so a revision that no watcher received is a gap, and the change log is complete exactly
if it has no gap.
"""

import asyncio
import base64
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from itertools import pairwise
from typing import Any, NamedTuple, cast

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.systems.etcd.ports import HttpPort
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.workloads.port import Change, ChangeHistory, Finding, WrongAnswer
from raftkv.schema.watch import Event, EventType, WatchCreateRequest, WatchResponse
from raftkv.text.values import plain

MODEL = "witnesses"
"""Name of the check that all nodes report the same changes."""

RETRY_SECONDS = 0.2
FIRST_REVISION = 1
"""The revision of a new store. A run on a used one begins at the revision at which it has emptied it."""

Revisions = dict[int, tuple[Change, ...]]
"""The changes of each revision, in log order."""


class NodeWatcher:
    """Records one node's changes: ``seen`` by revision, complete up to ``position``.

    ``compacted`` lists the ranges that were compacted before they could be received, each as the last
    revision before the range and the last one in it. ``anomalies`` lists malformed and out-of-order
    responses.
    """

    def __init__(self, name: str, first_revision: int = FIRST_REVISION) -> None:
        self.name = name
        self._first_revision = first_revision
        self.seen: Revisions = {}  # the changes of each revision
        self.position = first_revision  # the watch resumes after this revision
        self.compacted: list[tuple[int, int]] = []  # the ranges of revisions lost to compaction
        self.anomalies: list[str] = []

    async def watch(self, url: Callable[[], str]) -> None:
        """Watch until cancelled. ``url`` is called for each attempt, because a node's address may change."""
        clock = asyncio.get_running_loop().time
        while True:
            try:
                async with HttpPort(url(), clock) as port:
                    await self._listen(port)
            except WrongAnswer as error:
                self.anomalies.append(f"{self.name}: {error}")
            except RaftKvError, KeyError:
                pass  # the node is down, or was removed and has no URL any more
            await asyncio.sleep(RETRY_SECONDS)

    async def _listen(self, port: HttpPort) -> None:
        request = WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=self.position + 1)
        async with port.watch(request) as responses, aclosing(cast("Any", responses)) as lines:
            async for response in lines:
                self.take(response)

    def take(self, response: WatchResponse) -> None:
        """Record a watch response's changes by revision, and advance ``position``, the last revision seen."""
        if response.canceled and response.compact_revision > self.position:
            self.compacted.append((self.position, response.compact_revision))
            self.position = response.compact_revision  # skip what was compacted; another node may have it
        revisions: Revisions = {}
        for event in response.events:
            change = _change(event)
            revisions[change.revision] = (*revisions.get(change.revision, ()), change)
        for revision, changes in revisions.items():
            if revision <= self.position:
                self.anomalies.append(f"{self.name}: revision {revision} was delivered after {self.position}")
            self.seen[revision] = changes
            self.position = max(self.position, revision)

    def skipped_revisions(self) -> list[int]:
        """Return the revisions that the node skipped, although every revision has a change."""
        absent = [one for one in range(self._first_revision + 1, self.position) if one not in self.seen]
        return [one for one in absent if not any(before < one <= last for before, last in self.compacted)]


def _change(event: Event) -> Change:
    kv = event.kv
    if kv is None:
        raise WrongAnswer(f"an event without a key: {plain(event)}")
    if event.type == EventType.DELETE:
        return Change(kv.mod_revision, kv.key, None)
    return Change(kv.mod_revision, kv.key, kv.value, kv.create_revision, kv.version, kv.lease)


class ObservedRevision(NamedTuple):
    """The changes of one revision, and the nodes that reported them."""

    revision: int
    changes: tuple[Change, ...]
    nodes: tuple[str, ...]


def merge_observed(watchers: Mapping[str, Revisions]) -> list[ObservedRevision]:
    """Merge the watchers' changes in revision order. Two entries for one revision are a divergence."""
    found: dict[tuple[int, tuple[Change, ...]], list[str]] = {}
    for name, revisions in watchers.items():
        for revision, changes in revisions.items():
            found.setdefault((revision, changes), []).append(name)
    merged = [
        ObservedRevision(revision, changes, tuple(names)) for (revision, changes), names in found.items()
    ]
    return sorted(merged, key=lambda one: one.revision)


def complete_change_log(
    observed: Sequence[ObservedRevision], first_revision: int = FIRST_REVISION
) -> ChangeHistory | None:
    """Return the complete change log, or None if a revision is missing or the nodes disagree on one."""
    revisions = [one.revision for one in observed]
    first = first_revision + 1
    if revisions != list(range(first, first + len(revisions))):
        return None
    return ChangeHistory([change for one in observed for change in one.changes])


def skipped(watchers: Iterable[NodeWatcher]) -> list[str]:
    """Describe each node that skipped revisions and then delivered later ones."""
    return [
        f"{watcher.name}: the watch skipped {len(missing)} revisions: {missing[0]}, ..."
        for watcher in watchers
        if (missing := watcher.skipped_revisions())
    ]


def agreement(observed: Sequence[ObservedRevision], problems: Iterable[str] = ()) -> Finding:
    """Check that all nodes report the same changes for each revision. ``problems`` are other watch errors."""
    anomalies = [Anomaly("order", text) for text in problems][:1]  # one example is enough
    for before, after in pairwise(observed):
        if before.revision == after.revision:  # equal reports would have been merged into one entry
            text = f"revision {before.revision}: {_describe(before)}, and {_describe(after)}"
            anomalies.append(Anomaly("divergence", text))
            break
    validity = Validity.INVALID if anomalies else Validity.VALID
    reason = anomalies[0].text if anomalies else ""
    verdict = Verdict(validity, len(observed), reason, anomalies=tuple(anomalies))
    return Finding(MODEL, verdict, len(observed))


def _describe(observed: ObservedRevision) -> str:
    changes = ", ".join(
        f"deleted {plain(one.key)}" if one.value is None else f"put {plain(one.key)} {plain(one.value[:80])}"
        for one in observed.changes
    )
    return f"{' and '.join(observed.nodes)} reported: {changes}"


# ---------------------------------------------------------------- changes.jsonl


def as_line(observed: ObservedRevision) -> dict[str, Any]:
    """Return an observed revision as a JSON object, with keys and values in Base64."""
    changes = [
        [_text(key), None if value is None else _text(value), *numbers]
        for _revision, key, value, *numbers in observed.changes  # create revision, version and lease
    ]
    return {"revision": observed.revision, "changes": changes, "nodes": list(observed.nodes)}


def from_line(line: Mapping[str, Any]) -> ObservedRevision:
    """Parse the output of ``as_line``. Raises KeyError, TypeError or ValueError for anything else."""
    revision = int(line["revision"])
    changes = tuple(
        Change(
            revision,
            base64.b64decode(key),
            None if value is None else base64.b64decode(value),
            *map(int, numbers),
        )
        for key, value, *numbers in line["changes"]  # the create revision, the version and the lease
    )
    return ObservedRevision(revision, changes, tuple(map(str, line["nodes"])))


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode("ascii")
