"""The attacks by name, and the goals that the cluster must meet under each."""

from typing import Final

from tests.tools.attack.measure import Result

MIN_SHARE: Final = 0.4

ATTACKS: Final = {
    "slowloris": "2,000 connections that each send a request at one byte per second",
    "silent": "2,000 connections that send one byte and then stay idle",
    "connects": "connections that are opened and reset",
    "body": "1 GB bodies in 64 KiB chunks, with and without a declared length",
    "gzip": "gRPC messages that decompress a thousandfold, to 2 MB and 64 MB",
    "hpack": "a 4 KB header, then a header block that references it 16,000 times",
    "json": "JSON nested 900 to 60,000 levels deep, complete and incomplete",
    "hashes": "19,000 JSON names, or 128 txn keys, that collide under an unkeyed hash",
    "txns": "txns with 3,600 operations, or that write a key and count all keys 127 times",
    "watches": "as many watches of all keys on one stream as the member accepts",
    "watching": "100,000 open watches of all keys, continually replaced",
    "ranges": "ranges over 200,000 keys (100 MB): plain, sorted by value, and count only",
}
"""Attack name -> its traffic."""


def missed(result: Result) -> list[str]:
    """Return a line for each missed goal."""
    found = []
    if not result.leader_stayed:
        found.append("MISSED: the leader changed")
    if result.memory > result.bound:
        found.append("MISSED: a member exceeded its memory bound")
    if result.share < MIN_SHARE:
        found.append("MISSED: honest clients lost too much throughput")
    if result.errors:
        found.append(f"MISSED: honest clients saw errors: {told(result.errors)}")
    return found


def told(errors: dict[str, int]) -> str:
    """Format errors with their counts."""
    return ", ".join(f"{count} x {text}" for text, count in errors.items()) or "none"
