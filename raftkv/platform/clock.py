"""A monotonic clock that keeps running while the machine is suspended.

On Linux and macOS, ``time.monotonic`` and all timers stop during a suspend. A deadline that another machine
enforces, such as the end of a lease, has to be measured with this clock.
"""

import sys
import time


def now() -> float:
    """Return the seconds since an arbitrary moment, including those for which the machine was suspended."""
    if hasattr(time, "CLOCK_BOOTTIME"):  # Linux
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if sys.platform == "darwin":  # there, this is not the clock behind time.monotonic
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    return time.monotonic()  # noqa: TID251 - on Windows it counts a suspend
