"""``raftkv lease``: grant, revoke, inspect and renew leases. Lease IDs are hexadecimal."""

import argparse
import time
from typing import Any

from raftkv.cli.connection import connect
from raftkv.cli.encoding import lease_text, text_of, unpacked
from raftkv.cli.exits import Exit
from raftkv.cli.kv.keys import lease_id
from raftkv.cli.output import Facts, say, show, show_next

RENEWALS = 3
"""Number of renewals per TTL, as in etcdctl."""


def grant(arguments: argparse.Namespace) -> int:
    """Grant a lease. The server chooses its ID."""
    answer = connect(arguments).write("/v3/lease/grant", {"TTL": arguments.ttl})
    number, ttl = lease_text(int(answer["ID"])), int(answer["TTL"])
    show(Facts([f"lease {number} granted with TTL({ttl}s)"], {"id": number, "ttl": ttl}), arguments)
    return Exit.OK


def revoke(arguments: argparse.Namespace) -> int:
    """Revoke a lease, which deletes its keys."""
    number = lease_id(arguments.lease)
    connect(arguments).write("/v3/lease/revoke", {"ID": number})
    text = lease_text(number)
    show(Facts([f"lease {text} revoked"], {"id": text, "revoked": True}), arguments)
    return Exit.OK


def time_to_live(arguments: argparse.Namespace) -> int:
    """Print a lease's remaining TTL, and with --keys its attached keys."""
    number = lease_id(arguments.lease)
    answer = connect(arguments).read("/v3/lease/timetolive", {"ID": number, "keys": arguments.keys})
    left, granted, text = int(answer.get("TTL", 0)), int(answer.get("grantedTTL", 0)), lease_text(number)
    if left < 0:
        show(Facts([f"lease {text} already expired"], {"id": text, "ttl": left}), arguments)
        return Exit.NOT_FOUND
    line = f"lease {text} granted with TTL({granted}s), remaining({left}s)"
    facts: dict[str, Any] = {"id": text, "ttl": left, "granted_ttl": granted}
    if arguments.keys:
        keys = [unpacked(key) for key in answer.get("keys", [])]
        line += f", attached keys([{' '.join(key.decode('utf-8', 'surrogateescape') for key in keys)}])"
        facts["keys"] = [text_of(key) for key in keys]
    show(Facts([line], facts), arguments)
    return Exit.OK


def keep_alive(arguments: argparse.Namespace) -> int:
    """Renew a lease periodically until it ends or the command is interrupted."""
    number = lease_id(arguments.lease)
    text, client = lease_text(number), connect(arguments)
    while True:
        # Each renewal is a one-message stream. Renewing is idempotent, so a retry is safe.
        answer = next(client.stream("/v3/lease/keepalive", {"ID": number}), {})
        ttl = int(answer.get("TTL", 0))
        if not ttl:
            say(f"raftkv: lease {text} expired or revoked")
            return Exit.NOT_FOUND
        show_next(Facts([f"lease {text} keepalived with TTL({ttl})"], {"id": text, "ttl": ttl}), arguments)
        if arguments.once:
            return Exit.OK
        time.sleep(ttl / RENEWALS)  # the renewal interval


def list_leases(arguments: argparse.Namespace) -> int:
    """Print the IDs of all leases."""
    answer = connect(arguments).read("/v3/lease/leases", {})
    numbers = [lease_text(int(lease["ID"])) for lease in answer.get("leases", [])]
    lines = [f"found {len(numbers)} leases", *numbers]
    show(Facts(lines, [{"id": number} for number in numbers]), arguments)
    return Exit.OK
