"""Overhead of TLS and of authentication: the same puts on clusters with either one and with neither.

All clusters have three members and run side by side. wrk loads all members over persistent connections, one
cluster at a time; a ratio and its figures come from the median round. CPU time is that of the members. New
connections are opened sequentially, for one read each. With authentication, requests carry the token of a
user whose role permits them.
"""

import argparse
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import generator
from systems import cpu_seconds, median_round, new_parser, run

from raftkv.client import SyncClient
from raftkv.lab.cluster import LocalCluster, free_ports

MEMBERS = 3
PROTECTIONS = ("nothing", "TLS", "users")
CONNECTIONS = (1, 16)
NEW_CONNECTIONS = 100
PASSWORD = "of no worth"


class Round(NamedTuple):
    """One cluster's results in one round."""

    puts: float
    cpu_microseconds: float


class ProtectedCluster(NamedTuple):
    """A cluster, and the token that its clients need."""

    cluster: LocalCluster
    token: str = ""


def start(directory: Path, protection: str) -> ProtectedCluster:
    """Start a cluster with the given protection: "TLS", "users" or "nothing"."""
    cluster = LocalCluster.open_or_create(
        directory, MEMBERS, free_ports(2 * MEMBERS), tls=protection == "TLS"
    )
    cluster.up()
    return ProtectedCluster(cluster, enable_auth(cluster) if protection == "users" else "")


def urls(cluster: LocalCluster) -> list[str]:
    """Return the client URLs of all members, the leader's first."""
    view = cluster.wait_healthy()
    return [one.client_url for one in sorted(view.members, key=lambda one: one.name != view.leader)]


def enable_auth(cluster: LocalCluster) -> str:
    """Enable authentication; return the token of a user whose role may read and write all keys."""
    client = SyncClient(urls(cluster)[:1])
    everything = {"permType": "READWRITE", "key": "AA==", "range_end": "AA=="}
    for path, request in (
        ("user/add", {"name": "root", "password": PASSWORD}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("role/add", {"name": "writer"}),
        ("role/grant", {"name": "writer", "perm": everything}),
        ("user/add", {"name": "alice", "password": PASSWORD}),
        ("user/grant", {"user": "alice", "role": "writer"}),
        ("enable", {}),
    ):
        client.post_json(f"/v3/auth/{path}", request)
    answer = client.post_json("/v3/auth/authenticate", {"name": "alice", "password": PASSWORD})
    return str(answer["token"])


def cluster_cpu_seconds(cluster: LocalCluster) -> float:
    """Return the total CPU seconds that the members have used."""
    return sum(cpu_seconds(process.pid) for process in cluster.processes() if process.pid is not None)


def puts(protected: ProtectedCluster, connections: int, seconds: int, seed: int) -> Round:
    cluster, token = protected
    before = cluster_cpu_seconds(cluster)
    targets = urls(cluster)[:connections]
    load = generator.load(
        targets, "put", connections, seconds, value=256, keys=10_000, seed=seed, token=token
    )
    return Round(load.rate, (cluster_cpu_seconds(cluster) - before) / (load.rate * seconds) * 1e6)


def connect(protected: ProtectedCluster) -> float:
    """Return the milliseconds per read when each read opens a new connection."""
    member = protected.cluster.layout.members[0]
    login = ("alice", PASSWORD) if protected.token else None
    client = SyncClient([member.client_url], tls=member.tls, login=login)
    client.get(b"key", serializable=True)  # log in before the timing starts
    begin = time.perf_counter()
    for _ in range(NEW_CONNECTIONS):
        client.get(b"key", serializable=True)
    return (time.perf_counter() - begin) / NEW_CONNECTIONS * 1000


def row(name: str, rounds: Sequence[Sequence[float]]) -> list[str]:
    """Return, for each protection, both figures and their ratio from the round with the median ratio."""
    cells = [name]
    for place in range(1, len(PROTECTIONS)):
        plain, protected, ratios = median_round((values[0], values[place]) for values in rounds)
        cells += [f"{plain:,.2f}", f"{protected:,.2f}", ratios[0]]
    return cells


def measure(directory: Path, rounds: int, seconds: int) -> list[list[str]]:
    rows = []
    with ExitStack() as stack:
        clusters = []
        for protection in PROTECTIONS:
            clusters.append(start(directory / protection, protection))
            stack.callback(clusters[-1].cluster.down)
        for connections in CONNECTIONS:
            found = [
                [puts(cluster, connections, seconds, 10 * number) for cluster in clusters]
                for number in range(rounds)
            ]
            name = f"{connections} connections" if connections > 1 else "1 connection"
            rows.append(row(f"puts a second, {name}", [[one.puts for one in values] for values in found]))
            times = [[one.cpu_microseconds for one in values] for values in found]
            rows.append(row(f"CPU time of a put, {name}, µs", times))
        reads = [[connect(cluster) for cluster in clusters] for _ in range(rounds)]
        rows.append(row("a read with a connection of its own, ms", reads))
    return rows


def main(directory: Path, options: argparse.Namespace) -> None:
    print(f"| | {' | '.join(f'{PROTECTIONS[0]} | {name} | ratio' for name in PROTECTIONS[1:])} |")
    print(f"| --- |{' ---: |' * 3 * len(PROTECTIONS[1:])}")
    for cells in measure(directory, options.rounds, options.seconds):
        print(f"| {' | '.join(cells)} |")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5, metavar="K", help="default: 5")
    parser.add_argument("--seconds", type=int, default=4, metavar="S", help="of each run (default: 4)")
    run(main, parser.parse_args())
