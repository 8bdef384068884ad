"""Watch checker: compares the events of each watch with the change log.

A ``WatchStream`` is one watch on one connection. A watch that is opened again is another stream,
``resumed_from`` the first. The anomalies are named after the guarantee of etcd that they violate:

==================  ===================================================================================
``filter``          every event is in the watched range, and of a requested type
``ordered``         revisions never decrease
``unique``          no (revision, key) is delivered twice
``atomic``          a revision is never split over two responses; fragments count as one response
``reliable``        from the start to the last event, the events equal the change log
``resumable``       the first event is the first change at or after the start revision
``bookmarkable``    a progress notification at r comes after all events up to r
``is_create``       an event says correctly whether its key was new
``prev_kv``         an event has the previous value if requested; it may be absent after a compaction
``compacted``       a watch fails with "compacted" if and only if it needs a compacted revision
``future``          a watch from a future revision gets no earlier events or progress notifications
``converged``       a stream that had time to catch up has seen the final revision
==================  ===================================================================================
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.lab.checkers.changes import Change


class WatchEvent(NamedTuple):
    """One event. ``value`` is None for a deletion, and ``create`` is true if the key was new.

    ``previous`` is the value in ``prev_kv``, or None if there is none.
    """

    revision: int
    key: bytes
    value: bytes | None
    create: bool = False
    previous: bytes | None = None


class WatchReply(NamedTuple):
    """One response after the "created" response. ``revision`` comes from its header.

    ``progress``: it is a progress notification for this watch (not a broadcast with id -1). ``fragment``: the
    next response continues this one. If the start revision was compacted, ``compact_revision`` is above 0 and
    ``canceled`` is set.
    """

    revision: int
    events: tuple[WatchEvent, ...] = ()
    progress: bool = False
    fragment: bool = False
    compact_revision: int = 0
    canceled: bool = False


class WatchStream(NamedTuple):
    """One watch, from its creation to the end of its connection.

    - ``range_end``: as in etcd, empty for one key, or a zero byte for all keys from ``key`` on.
    - ``start``: the requested revision, or ``created`` + 1 for a watch from the present.
    - ``created``: the revision in the header of the "created" response, or 0 if it is unknown.
    - ``compacted``: the highest compaction that was acknowledged before the watch was requested.
    - ``kinds``: the event types, of "put" and "delete", that filters did not exclude.
    - ``final``: the watch was open at the end of the run and had time to catch up.
    - ``called``, ``ended``: seconds on the run's clock, or None if they were not recorded.
    """

    watch: int
    key: bytes
    range_end: bytes = b""
    start: int = 1
    resumed_from: int | None = None
    replies: Sequence[WatchReply] = ()
    created: int = 0
    compacted: int = 0
    prev_kv: bool = True
    kinds: tuple[str, ...] = ("put", "delete")
    final: bool = False
    called: float | None = None
    ended: float | None = None


class WatchRun(NamedTuple):
    """All watches of a run, and the change log in revision order.

    ``last_revision`` is the store's revision at the end of the run; 0 means that of the last change.
    ``compacted`` is the highest revision for which a compaction was requested.
    """

    streams: Sequence[WatchStream]
    changes: Sequence[Change]
    last_revision: int = 0
    compacted: int = 0
