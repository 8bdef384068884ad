"""Starts three processes through a watchdog, pauses the second, and waits to be killed.

    python -m tests.lab.cluster.watchdog_owner LOG

It prints the watchdog's directory and the processes as one line of JSON.
"""

import json
import signal
import sys
from pathlib import Path

from raftkv.lab.cluster.watchdog import Watchdog

WAITING = "import time; print('up', flush=True); time.sleep(600)"
EXECS = f"import os, sys; os.execv(sys.executable, [sys.executable, '-c', {WAITING!r}])"


def main(log: Path) -> None:
    watchdog = Watchdog("raftkv-test-")
    (watchdog.directory / "data").write_text("something")
    started = [watchdog.start([sys.executable, "-c", code], log, {}) for code in (WAITING, WAITING, EXECS)]
    started[1].pause()
    sys.stdout.write(json.dumps({"directory": str(watchdog.directory), "started": started}) + "\n")
    sys.stdout.flush()
    signal.pause()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
