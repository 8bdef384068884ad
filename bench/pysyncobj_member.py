"""A member of a PySyncObj cluster with a replicated dict, driven by ``others.py``.

    python bench/pysyncobj_member.py JOURNAL OWN_ADDRESS ADDRESS...

Prints the leader's address once one is elected. For each input line "IN_FLIGHT KEYS SECONDS", it writes to
the dict with that concurrency and prints the acknowledged writes per second. Runs until killed.
"""

import sys
import time

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
from pysyncobj.batteries import ReplDict
from steady import VALUE, key_of

POLL_SECONDS = 0.05


def sets(data: ReplDict, in_flight: int, keys: int, seconds: int) -> float:
    """Keep a fixed number of writes in flight, and return the acknowledged writes per second."""
    acknowledged, started, end = 0, 0, time.monotonic() + seconds

    def start() -> None:
        nonlocal started
        started += 1
        data.set(key_of(started % keys), VALUE, callback=answered)

    def answered(_: object, reason: int) -> None:
        nonlocal acknowledged
        if time.monotonic() < end:
            acknowledged += reason == FAIL_REASON.SUCCESS
            start()

    for _ in range(in_flight):
        start()
    while time.monotonic() < end:
        time.sleep(POLL_SECONDS)
    return acknowledged / seconds


def main() -> None:
    journal, own, *others = sys.argv[1:]
    data = ReplDict()
    node = SyncObj(own, others, consumers=[data], conf=SyncObjConf(journalFile=journal))
    while not node.isReady() or node.getStatus()["leader"] is None:
        time.sleep(POLL_SECONDS)
    print(node.getStatus()["leader"], flush=True)
    for line in sys.stdin:
        in_flight, keys, seconds = map(int, line.split())
        print(sets(data, in_flight, keys, seconds), flush=True)


if __name__ == "__main__":
    main()
