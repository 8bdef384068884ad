"""``raftkv lease grant``, ``revoke``, ``timetolive``, ``keep-alive`` and ``list``; ids are in hexadecimal."""

import argparse
import time
from typing import Any

from raftkv.cli.endpoints import connect
from raftkv.cli.exits import Exit
from raftkv.cli.kv.forms import Facts, show, show_next
from raftkv.cli.kv.key_requests import lease_id
from raftkv.cli.kv.pairs import lease_text, text_of, unpacked
from raftkv.cli.output import say

RENEWALS = 3
"""How often a lease is renewed in the time that it lasts, as etcdctl does."""


def grant(arguments: argparse.Namespace) -> int:
    """Make a lease; a member picks its id."""
    answer = connect(arguments).write("/v3/lease/grant", {"TTL": arguments.ttl})
    number, ttl = lease_text(int(answer["ID"])), int(answer["TTL"])
    show(Facts([f"lease {number} granted with TTL({ttl}s)"], {"id": number, "ttl": ttl}), arguments)
    return Exit.OK


def revoke(arguments: argparse.Namespace) -> int:
    """End a lease; its keys are deleted."""
    number = lease_id(arguments.lease)
    connect(arguments).write("/v3/lease/revoke", {"ID": number})
    text = lease_text(number)
    show(Facts([f"lease {text} revoked"], {"id": text, "revoked": True}), arguments)
    return Exit.OK


def time_to_live(arguments: argparse.Namespace) -> int:
    """Print how long a lease has left, and with --keys what hangs on it."""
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
    """Renew a lease again and again, until it is over or the command is interrupted."""
    number = lease_id(arguments.lease)
    text, client = lease_text(number), connect(arguments)
    while True:
        # a stream of one message; to renew a lease twice is as good as once
        answer = next(client.stream("/v3/lease/keepalive", {"ID": number}), {})
        ttl = int(answer.get("TTL", 0))
        if not ttl:
            say(f"raftkv: lease {text} expired or revoked")
            return Exit.NOT_FOUND
        show_next(Facts([f"lease {text} keepalived with TTL({ttl})"], {"id": text, "ttl": ttl}), arguments)
        if arguments.once:
            return Exit.OK
        time.sleep(ttl / RENEWALS)  # what is waited for is time itself


def list_leases(arguments: argparse.Namespace) -> int:
    """Print the ids of all leases."""
    answer = connect(arguments).read("/v3/lease/leases", {})
    numbers = [lease_text(int(lease["ID"])) for lease in answer.get("leases", [])]
    lines = [f"found {len(numbers)} leases", *numbers]
    show(Facts(lines, [{"id": number} for number in numbers]), arguments)
    return Exit.OK
