"""Patroni's leader election loop, using its own etcd v3 code but no PostgreSQL.

Run as ``python patroni_node.py NAME TTL HOST:PORT ...``. Each round prints a line with its start and end on
the monotonic clock, and its result: ``leads``, ``follows NAME``, ``nobody`` or ``fails``.
"""

import logging
import sys
import time

from patroni.dcs.etcd3 import Etcd3
from patroni.exceptions import DCSError
from patroni.postgresql.mpp import get_mpp

LOOP_SECONDS = 1


def main(name: str, ttl: int, hosts: list[str]) -> None:
    logging.disable()
    node = Etcd3(
        {
            "name": name,
            "scope": "main",
            "namespace": "/service",
            "hosts": hosts,
            "ttl": ttl,
            "loop_wait": LOOP_SECONDS,
            "retry_timeout": 3,
        },
        get_mpp({}),
    )
    node.initialize(create_new=True, sysid="one of all")
    while True:
        before = time.monotonic()
        seen = step(node, name)
        sys.stdout.write(f"{before:.3f} {time.monotonic():.3f} {seen}\n")
        sys.stdout.flush()
        # Returns early when Patroni's background watch sees the leader key change.
        node.watch(None, LOOP_SECONDS)


def step(node: Etcd3, name: str) -> str:
    """Run one round as Patroni does, and return its result."""
    try:
        node.touch_member({"role": "replica", "state": "running", "conn_url": f"postgres://{name}"})
        cluster = node.get_cluster()
        if cluster.leader is None or cluster.leader.name == name:
            led = node.update_leader(cluster, 1) if cluster.leader else node.attempt_to_acquire_leader()
            return "leads" if led else "nobody"
    except DCSError:
        return "fails"
    return f"follows {cluster.leader.name}"


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), sys.argv[3:])
