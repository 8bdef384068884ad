"""Election checker: one leader at a time, with increasing tokens, and a replaced leader cannot proclaim.

A candidate's *token* is the create revision of its key, and candidates lead in token order. These are the
operations and their outputs; election names and values are bytes:

========================================  ===============================================
``("campaign", election, value)``         ``(key, token)``, when elected
``("proclaim", election, token, value)``  ``(revision, succeeded)``; false: "election: not leader"
``("resign", election, token)``           ``(revision,)``
``("leader", election)``                  ``(revision, leader)``; None: "election: no leader"
``("observe", election)``                 ``(leader, ...)``, as one stream delivered them
========================================  ===============================================

A ``leader`` is ``(key, token, mod_revision, value)``. ``revision`` comes from the response header, and is 0
if there is none. "leader" is a linearizable read; "observe" may repeat a leader. Keys have the form
``election/ID``, as in etcd's recipe. The anomalies:

===============  ==========================================================================================
``two-leaders``  two leaders at one revision, or one elected while an older candidate's key existed
``backwards``    an older candidate led after a newer one, or after there was no leader
``ghost``        a candidate was elected although its key was deleted before its turn
``deposed``      a replaced leader proclaimed a value
``value``        a leader had a value that it had not proclaimed at that revision
``stale``        a value was read after a newer one had been proclaimed
``wrong``        a read shows another leader than the change log has at that revision
``lost``         a campaign or proclamation was acknowledged but is not in the change log
===============  ==========================================================================================
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.shapes import Many, Maybe, Shapes

LEADER = (bytes, int, int, bytes)

ELECTION_SHAPES: Shapes = {
    "campaign": ((bytes, bytes), (bytes, int)),
    "proclaim": ((bytes, int, bytes), (int, bool)),
    "resign": ((bytes, int), (int,)),
    "leader": ((bytes,), (int, Maybe(LEADER))),
    "observe": ((bytes,), Many(LEADER)),
}


class ElectionRun(NamedTuple):
    """The operations of candidates and observers, and the change log (None if it is unknown)."""

    operations: Sequence[Operation]
    changes: Sequence[Change] | None = None
