"""Runs ``raftkv`` with peers counted as healthy after 0.1 s of connection instead of 5 s.

python -m tests.e2e.fast_health serve --name ...
"""

import sys

from raftkv.cli.main import main
from raftkv.server.service import cluster

if __name__ == "__main__":
    cluster.HEALTHY_SECONDS = 0.1
    sys.exit(main())
