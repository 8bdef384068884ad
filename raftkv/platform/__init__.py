"""The platform seam: everything that differs between Linux, macOS, Windows and a browser (Pyodide).

``files``      opening, positioned I/O, fsync, renaming and locks
``processes``  starting, recognising, pausing and ending processes and process trees
``python``     starting a Python that imports what this one does
``workers``    process pools of such Pythons
``forks``      descriptors that a forked child must not keep
``signals``    requests to stop
``clock``      clocks that count a suspend, and that a test cannot freeze
``timers``     periodic checks that can interrupt running code
``isolation``  running a function that may crash or hang the interpreter
``limits``     limits on open files, memory and CPU time, and their use
``network``    event loops and sockets
``console``    the terminal, and command lines
``quoting``    the quoting of one word for the user's shell

Every module can be imported on every system, with the standard library alone. Where possible the code tests
for a feature and not for a system, so that a test on Linux can remove the feature.
"""

import math
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from raftkv.errors import ConfigError

SYSTEM = sys.platform
"""The system's name, for display."""

OWN_CGROUPS = Path("/proc/self/cgroup")
CGROUP_ROOT = Path("/sys/fs/cgroup")


def require_unix(feature: str) -> None:
    """Raise ``ConfigError``, which names WSL, unless this is Linux, macOS or another Unix."""
    if sys.platform in ("win32", "emscripten"):
        raise ConfigError(f"{feature} needs Linux or macOS; on Windows, run it in WSL")


def may_be_own_process(pid: int) -> bool:
    """Return False if this user has no process with this pid. It needs no psutil, so Windows cannot tell."""
    if sys.platform != "win32":
        try:
            os.kill(pid, 0)
        except OSError, OverflowError:
            return False
    return pid > 0


def usable_cores() -> int:
    """Return the number of cores that this process can keep busy, given its CPU affinity and CPU quotas."""
    allowed = os.process_cpu_count() or 1
    return min([allowed, *_cpu_quotas()])


def _cpu_quotas() -> Iterator[int]:
    """Yield the CPU quotas of this process's cgroups and of their ancestors, rounded up to whole cores."""
    try:
        lines = os.fsdecode(OWN_CGROUPS.read_bytes()).splitlines()
    except OSError:  # not Linux
        return
    for line in lines:
        controllers, _, name = line.partition(":")[2].partition(":")
        if not controllers:  # cgroup v2
            root, files = CGROUP_ROOT, ["cpu.max"]
        elif "cpu" in controllers.split(","):
            root, files = CGROUP_ROOT / "cpu", ["cpu.cfs_quota_us", "cpu.cfs_period_us"]
        else:
            continue
        group = Path(name.lstrip("/"))
        for directory in (group, *group.parents):
            with suppress(OSError, ValueError):  # a group without a quota has no file, or "max" in it
                text = " ".join((root / directory / file).read_text(encoding="ascii") for file in files)
                quota, period = map(int, text.split())
                if quota > 0:
                    yield math.ceil(quota / period)
