"""What a member lets its clients have at most; docs/limits.md says why, and what etcd has."""

from typing import Final, NamedTuple

from raftkv import errors


class Limit(NamedTuple):
    """A limit on clients (see docs/limits.md). ``name`` is both its flag and its metrics label.

    ``refusals`` are the errors that report it. There are none if the limit closes a connection or applies
    backpressure instead.
    """

    name: str
    refusals: tuple[type[errors.RaftKvError], ...] = ()


LIMITS: Final = (
    Limit("max-request-bytes", (errors.RequestTooLarge, errors.MessageTooLarge)),
    Limit("max-txn-ops", (errors.TooManyOps,)),
    Limit("max-uncommitted-bytes", (errors.TooManyRequests,)),
    Limit("max-pending-writes", (errors.TooManyWrites,)),
    Limit("max-unfinished-bytes", (errors.TooManyCallBytes,)),
    Limit("max-stream-bytes", (errors.TooManyStreamBytes,)),
    Limit("max-backups", (errors.TooManyBackups,)),
    Limit("max-leases", (errors.TooManyLeases,)),
    Limit("max-watch-queue-bytes"),
    Limit("max-streams", (errors.TooManyStreams,)),
    Limit("max-concurrent-streams"),
    Limit("max-calls"),
    Limit("max-connections"),
    Limit("max-header-bytes"),
    Limit("max-header-seconds"),
    Limit("max-message-seconds", (errors.MessageTooSlow,)),
    Limit("max-write-seconds"),
    Limit("max-waiting-logins", (errors.TooManyLogins,)),
)

LIMIT_OF_ERROR: Final = {error: limit.name for limit in LIMITS for error in limit.refusals}
"""Maps each error to the name of the limit that it reports."""
