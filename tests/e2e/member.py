"""Runs ``raftkv serve`` with a small WAL, so that a short run rotates and releases segments.

    python -m tests.e2e.member SEGMENT_BYTES TAIL_ENTRIES serve --name ...

SEGMENT_BYTES is the size of a WAL segment. TAIL_ENTRIES is the number of entries kept for followers after a
snapshot.
"""

import sys

from raftkv.cli.main import main
from raftkv.server import hooks
from raftkv.server.node.snapshots import retention

if __name__ == "__main__":
    hooks.SEGMENT_BYTES = int(sys.argv.pop(1))
    retention.TAIL_ENTRIES = int(sys.argv.pop(1))
    sys.exit(main())
