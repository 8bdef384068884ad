"""Lock checker: tokens increase, and a client that lost the lock cannot write under it.

A holder's *token* is the create revision of its lock key. These are the operations and their outputs; the
names of locks and resources are bytes:

==================================================  =======================================================
``("acquire", lock)``                               ``(revision, key, token)``, when the lock is held
``("update", lock, token, resource, seen, value)``  ``(revision, succeeded)``
``("release", lock, token)``                        ``(revision,)``
``("lost", lock, token)``                           ``()``
==================================================  =======================================================

``revision`` comes from the header of the last response. "update" is the write of a read-modify-write on the
protected resource: ``seen`` is the mod revision that the holder read (0 if absent), and ``value`` is the new
value. With fencing it is a txn that compares the lock key's create revision with the token, and ``succeeded``
is the result. Without fencing it is a plain put, which always succeeds. "lost" is not a request: it marks
when the holder learned that its lease had ended. A client believes that it holds the lock from the return of
"acquire" until it calls "release", records "lost", or sees an update fail.

Lock keys have the form ``lock/ID``, as in etcd's recipe. Only updates change a resource, and their values are
unique. The anomalies:

===============  ==========================================================================================
``token``        tokens did not increase in the order of acquisition, or two holders had the same token
``fencing``      a fenced update took effect after another client got the lock, or without a lock key
``exclusion``    a client got the lock while an older lock key existed
``ghost``        a client got the lock although its key had been deleted
``lost-update``  an update overwrote one that its holder had not read
``lost``         an update was acknowledged but is not in the change log
``overlap``      two clients believed that they held the lock at the same time
===============  ==========================================================================================

With fencing, ``overlap`` is not an anomaly, because messages and processes can be delayed for any time.
Without fencing, pauses are expected to cause ``overlap`` and ``lost-update``, and the verdict is still
invalid.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.shapes import Shapes

LOCK_SHAPES: Shapes = {
    "acquire": ((bytes,), (int, bytes, int)),
    "update": ((bytes, int, bytes, int, bytes), (int, bool)),
    "release": ((bytes, int), (int,)),
    "lost": ((bytes, int), ()),
}

EXPECTED_UNFENCED = ("overlap", "lost-update")
"""Anomalies that any lock without fencing eventually shows."""


class LockRun(NamedTuple):
    """The operations on locks, whether updates were fenced, and the change log (None if it is unknown)."""

    operations: Sequence[Operation]
    fenced: bool
    changes: Sequence[Change] | None = None
