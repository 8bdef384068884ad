"""Lease checker: a lease does not expire early, does not live forever, and does not come back.

The table has each operation's input and output. Clients choose the lease ids and grant each only once in a
run. Keys are bytes, and times are seconds.

===========================  ==============================================================================
``("grant", id, ttl)``       ``(revision, ttl)``: the granted TTL
``("keepalive", id)``        ``(revision, ttl)``: a TTL of 0 means "no such lease"
``("revoke", id)``           ``(revision,)``; ``(0,)`` means "requested lease not found"
``("timetolive", id)``       ``(revision, ttl, granted_ttl)``; ``granted_ttl`` 0 means "no such lease"
``("put", key, value, id)``  ``(revision,)``; ``(0,)`` means "requested lease not found"; id 0: no lease
``("get", key)``             ``(revision, None)`` or ``(revision, (value, mod_revision, id))``, linearizable
``("delete", key)``          ``(revision, number of keys deleted)``
===========================  ==============================================================================

``revision`` comes from the response header. "Not found" has the outcome OK, any other rejection FAIL, and an
indeterminate request UNKNOWN. The anomalies:

===========  ==============================================================================================
``early``    a key was deleted less than the TTL after the call of the last acknowledged refresh
``eternal``  a lease, or one of its keys, still existed after it must have expired
``split``    the keys of a lease were not deleted in one revision
``revoke``   a key of the lease still existed at the revision of an acknowledged revoke
``revived``  a lease that had ended was renewed, or a key was attached to it
``undead``   a key was read after its lease had ended
``stale``    "timetolive" showed a lease that had ended
``grows``    the remaining TTL exceeded the granted one, or grew without a refresh or a leader change
``lost``     a put with a lease was acknowledged but is not in the change log
``wrong``    a read differs from the change log at its revision
===========  ==============================================================================================

A lease has ended if it was revoked, expired, or was not found after it had been seen. "Not found" alone is
not final, because an indeterminate grant may still take effect.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.shapes import Maybe, Shapes

LEASE_SHAPES: Shapes = {
    "grant": ((int, int), (int, int)),
    "keepalive": ((int,), (int, int)),
    "revoke": ((int,), (int,)),
    "timetolive": ((int,), (int, int, int)),
    "put": ((bytes, bytes, int), (int,)),
    "get": ((bytes,), (int, Maybe((bytes, int, int)))),
    "delete": ((bytes,), (int, int)),
}


class LeaseRun(NamedTuple):
    """The operations on leases, and the change log (None if it is unknown).

    ``quiet_from`` is the time after which there was no fault and no leader change; with None, leases that
    live too long are not reported. The rest are tolerances in seconds. ``grace``: how long a lease may
    outlive its TTL, to allow for elections. ``slack``: how early it may expire, to allow for clock drift.
    ``in_flight``: how long an unanswered keepalive may take to arrive.
    """

    operations: Sequence[Operation]
    changes: Sequence[Change] | None = None
    quiet_from: float | None = None
    grace: float = 5.0
    slack: float = 0.0
    in_flight: float = 10.0
