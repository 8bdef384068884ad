"""Runs ``raftkv serve`` with a small WAL, so that a short run rotates and releases segments.

    python -m tests.e2e.member SEGMENT_BYTES TAIL_ENTRIES serve --name ...

SEGMENT_BYTES is the size of a WAL segment. TAIL_ENTRIES is the number of entries kept for followers after a
snapshot.
"""

import sys
from typing import Any

from raftkv.cli.main import main
from raftkv.server.node.snapshots import retention
from raftkv.server.storage.wal import Wal


def use_small_segments(size: int) -> None:
    """Set the default segment size of every WAL that this process creates or opens."""
    for method in (Wal.create, Wal.open):
        defaults: dict[str, Any] = method.__func__.__kwdefaults__  # type: ignore[attr-defined]
        assert "segment_bytes" in defaults
        defaults["segment_bytes"] = size


if __name__ == "__main__":
    use_small_segments(int(sys.argv.pop(1)))
    retention.TAIL_ENTRIES = int(sys.argv.pop(1))
    sys.exit(main())
