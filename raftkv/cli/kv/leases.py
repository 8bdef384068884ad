"""``raftkv lease``: grant, revoke, inspect and renew leases. Lease IDs are hexadecimal."""

import argparse
import math
import time
from typing import Any

from raftkv.cli.connection import connect
from raftkv.cli.encoding import bytes_to_json, format_lease_id, from_base64
from raftkv.cli.exits import Exit
from raftkv.cli.kv.keys import parse_lease_id
from raftkv.cli.output import Summary, print_result, print_stderr, print_streamed
from raftkv.client.retry import RENEWALS_PER_TTL, Call


def grant(arguments: argparse.Namespace) -> int:
    """Grant a lease. The server chooses its ID."""
    response = connect(arguments).write("/v3/lease/grant", {"TTL": arguments.ttl})
    number, ttl = format_lease_id(int(response["ID"])), int(response["TTL"])
    print_result(Summary([f"lease {number} granted with TTL({ttl}s)"], {"id": number, "ttl": ttl}), arguments)
    return Exit.OK


def revoke(arguments: argparse.Namespace) -> int:
    """Revoke a lease, which deletes its keys."""
    number = parse_lease_id(arguments.lease)
    connect(arguments).write("/v3/lease/revoke", {"ID": number})
    text = format_lease_id(number)
    print_result(Summary([f"lease {text} revoked"], {"id": text, "revoked": True}), arguments)
    return Exit.OK


def time_to_live(arguments: argparse.Namespace) -> int:
    """Print a lease's remaining TTL, and with --keys its attached keys."""
    number = parse_lease_id(arguments.lease)
    response = connect(arguments).read("/v3/lease/timetolive", {"ID": number, "keys": arguments.keys})
    remaining, granted, text = (
        int(response.get("TTL", 0)),
        int(response.get("grantedTTL", 0)),
        format_lease_id(number),
    )
    if remaining < 0:
        print_result(Summary([f"lease {text} already expired"], {"id": text, "ttl": remaining}), arguments)
        return Exit.NOT_FOUND
    line = f"lease {text} granted with TTL({granted}s), remaining({remaining}s)"
    values: dict[str, Any] = {"id": text, "ttl": remaining, "granted_ttl": granted}
    if arguments.keys:
        keys = [from_base64(key) for key in response.get("keys", [])]
        line += f", attached keys([{' '.join(key.decode('utf-8', 'surrogateescape') for key in keys)}])"
        values["keys"] = [bytes_to_json(key) for key in keys]
    print_result(Summary([line], values), arguments)
    return Exit.OK


def keep_alive(arguments: argparse.Namespace) -> int:
    """Renew a lease periodically until it ends or the command is interrupted."""
    number = parse_lease_id(arguments.lease)
    text, client = format_lease_id(number), connect(arguments)
    path, request = "/v3/lease/keepalive", {"ID": number}
    response = next(client.stream(path, request), {})
    while True:
        ttl = int(response.get("TTL", 0))
        if not ttl:
            print_stderr(f"raftkv: lease {text} expired or revoked")
            return Exit.NOT_FOUND
        print_streamed(
            Summary([f"lease {text} keepalived with TTL({ttl})"], {"id": text, "ttl": ttl}), arguments
        )
        if arguments.once:
            return Exit.OK
        time.sleep(ttl / RENEWALS_PER_TTL)
        what = f"renewing lease {text}"
        seconds = ttl / RENEWALS_PER_TTL / 2
        call = Call(client.endpoints, math.inf, repeatable=True, what=what, attempt_seconds=seconds)
        response = client.send(call, path, request, streamed=True)


def list_leases(arguments: argparse.Namespace) -> int:
    """Print the IDs of all leases."""
    response = connect(arguments).read("/v3/lease/leases", {})
    numbers = [format_lease_id(int(lease["ID"])) for lease in response.get("leases", [])]
    lines = [f"found {len(numbers)} leases", *numbers]
    print_result(Summary(lines, [{"id": number} for number in numbers]), arguments)
    return Exit.OK
