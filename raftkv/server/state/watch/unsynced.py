"""Catching up an unsynced watcher from the store's history, in slices."""

from collections.abc import Callable

from raftkv.server.state.mvcc.bounds import Bounds
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.versions import KEY, MOD, SUB, VALUE, Version
from raftkv.server.state.watch.merging import EVENT_OVERHEAD_BYTES, Previous

MAX_REVISIONS = 1000
"""Revisions per reply, as in etcd. The rest goes into the next reply."""

MAX_REPLY_BYTES = 1 << 20
"""A reply that reaches this size ends with its current revision."""

Select = Callable[[list[Version]], list[Version]]


class HistoryCursor:
    """A cursor over the changes of a range, from one revision to the present.

    It neither pins nor references the store. Between two slices the store may be compacted, or replaced by
    one with the same history.
    """

    __slots__ = (
        "_bounds",
        "_bytes",
        "_ended",
        "_found",
        "_last",
        "_position",
        "_prev_kv",
        "_previous",
        "_revisions",
    )

    def __init__(self, bounds: Bounds, revision: int, *, prev_kv: bool) -> None:
        self._bounds = bounds
        self._prev_kv = prev_kv
        self._position = (revision, 0)
        self._forget()

    def _forget(self) -> None:
        self._found: list[Version] = []
        self._previous: Previous = {}
        self._last = 0
        self._revisions = 0
        self._bytes = 0
        self._ended = False

    @property
    def revision(self) -> int:
        """The next revision to read, which must not be compacted."""
        return self._position[0]

    def read(self, store: Store, budget: int, select: Select) -> None:
        """Scan up to ``budget`` more changes, and keep those that pass ``select``."""
        start, end = self._bounds
        last = store.revision
        if end != start + b"\x00":
            batch = store.table.changes.read(self._position, last, budget)
        elif self._position[0] > store.compact_revision:
            batch = store.table.history(start, self._position, budget)
        else:
            # A key's own history lacks a deletion at the compact revision, so use the change log there.
            last = store.compact_revision
            batch = store.table.changes.read(self._position, last, budget)
        after = (batch[-1][MOD], batch[-1][SUB] + 1) if batch else self._position
        if len(batch) < budget:
            after = max(self._position, (last + 1, 0))  # the watch may start in the future
        inside = [v for v in batch if start <= v[KEY] and (end is None or v[KEY] < end)]
        self._position = after
        self._keep(select(inside), store)
        if after[0] > store.revision:
            self._ended = True

    def _keep(self, versions: list[Version], store: Store) -> None:
        """Collect changes until a reply is full. The remaining ones are read again later."""
        for version in versions:
            if version[MOD] != self._last:
                if self._revisions == MAX_REVISIONS or self._bytes >= MAX_REPLY_BYTES:
                    self._position = (version[MOD], 0)
                    self._ended = True
                    return
                self._last = version[MOD]
                self._revisions += 1
            self._found.append(version)
            self._bytes += len(version[KEY]) + len(version[VALUE])
            if self._prev_kv and (previous := store.previous(version)) is not None:
                self._previous[id(version)] = previous
                self._bytes += len(previous[KEY]) + len(previous[VALUE])

    def take(self) -> tuple[list[Version], Previous, int]:
        """Return any whole revisions that are ready to send, their previous versions, and their size."""
        if not self._ended:
            return [], {}, 0
        found = self._found, self._previous, self._bytes + EVENT_OVERHEAD_BYTES * len(self._found)
        self._forget()
        return found
