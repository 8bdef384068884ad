"""Measures what the Python client's waits cost, and how soon a watch leaves a frozen member.

- idle: one client has 1,000 idle watches, or 600 waiters for one lock with ttl=60, on one member. The table
  has its CPU time, the member's, and its new connections in a minute. With --beside, the clients of other
  checkouts run at the same time, each on a member of its own.
- frozen: a client watches through HAProxy, which checks the health of three members every second. The
  watch's member is frozen, and a key is put on another. The table has the seconds from that put to its event.
"""

import argparse
import asyncio
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from systems import (
    ROOT,
    BenchError,
    Cluster,
    System,
    cpu_seconds,
    environment,
    find_etcd,
    new_parser,
    run,
    running,
)

from raftkv.client import Client
from raftkv.lab.cluster import free_ports
from raftkv.lab.cluster.launcher import MemberChild, is_healthy

SYSTEMS: tuple[System, ...] = ("raftkv", "etcd")
COUNTS = {"watches": 1000, "waiters": 600}
IDLE_SECONDS = 60
ROUNDS = 3

HAPROXY = """
defaults
    mode {mode}
    timeout connect 1s
    timeout client 1h
    timeout server 1h
listen store
    bind 127.0.0.1:{port}
    balance {policy}
    option httpchk GET /health
    default-server check inter 1s fall 2 rise 1
"""


async def idle(url: str, kind: str, member_pid: str) -> None:
    """Start the waits, and print the CPU seconds of both sides and the connections of the next minute."""
    connections: list[object] = []
    sys.addaudithook(lambda event, _: connections.append(event) if event == "socket.connect" else None)
    async with Client(url, timeout=60) as client, client.lock("job", ttl=60):
        tasks: list[asyncio.Future[object]] = []
        for number in range(COUNTS[kind]):
            if kind == "watches":
                tasks.append(asyncio.ensure_future(anext(await client.watch(f"{number}").__aenter__())))
            else:
                tasks.append(asyncio.ensure_future(client.lock("job", ttl=60).acquire()))
                await asyncio.sleep(0.03)
        await asyncio.sleep(20)
        connections.clear()
        client_began, server_began = time.process_time(), cpu_seconds(int(member_pid))
        await asyncio.sleep(IDLE_SECONDS)
        if any(task.done() for task in tasks):
            raise BenchError("a wait has ended")
        own, server = time.process_time() - client_began, cpu_seconds(int(member_pid)) - server_began
        print(f"client {own:.2f} s, server {server:.2f} s, {len(connections)} connections", flush=True)
        os._exit(0)  # the member is about to be killed, so nothing needs to be released


def compare_idle(directory: Path, checkouts: list[Path]) -> None:
    """Print the CPU times and the new connections with each checkout's client."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    print(f"| waits | server | {' | '.join(checkout.name for checkout in checkouts)} |")
    for kind, count in COUNTS.items():
        for system in SYSTEMS:
            with ExitStack() as stack:
                clients = []
                for number, checkout in enumerate(checkouts):
                    (member,) = stack.enter_context(running(system, directory / str(number), 1)).members
                    command = [sys.executable, __file__, "--as-client", member.url, kind, str(member.pid)]
                    client = subprocess.Popen(
                        command, env=environment(checkout), stdout=subprocess.PIPE, text=True
                    )
                    stack.callback(client.kill)
                    clients.append(client)
                cells = [client.communicate()[0].strip() or "failed" for client in clients]
            print(f"| {count} {kind} | {system} | {' | '.join(cells)} |", flush=True)


async def leave_frozen_member(cluster: Cluster, url: str, idle_seconds: float) -> float:
    """Return the seconds from a put to its event, after the watch's member has frozen."""
    async with Client(url) as client, client.watch("key") as watch:
        member_id = str(watch._position.member)  # noqa: SLF001
        frozen = next(one for one in cluster.members if one.status()["header"]["member_id"] == member_id)
        await asyncio.sleep(idle_seconds)
        os.kill(frozen.pid, signal.SIGSTOP)
        try:
            async with Client(
                [one.url for one in cluster.members if one is not frozen], timeout=60
            ) as writer:
                await writer.get("key")  # waits for an election, if one is needed
                await writer.put("key")
            began = time.perf_counter()
            await watch.next(timeout=120)
            return time.perf_counter() - began
        finally:
            os.kill(frozen.pid, signal.SIGCONT)


def compare_balancers(directory: Path) -> None:
    """Print how long a watch stays on a frozen member, in each round."""
    haproxy = shutil.which("haproxy") or "/usr/sbin/haproxy"
    print("| server | balancer | seconds |")
    for system in SYSTEMS:
        for mode, policy in (("tcp", "roundrobin"), ("http", "leastconn")):
            with running(system, directory / system, 3) as cluster, ExitStack() as stack:
                (port,) = free_ports(1)
                servers = [f"    server {one.name} 127.0.0.1:{one.port}\n" for one in cluster.members]
                config = directory / "haproxy.cfg"
                config.write_text(HAPROXY.format(mode=mode, port=port, policy=policy) + "".join(servers))
                proxy = MemberChild("haproxy", [haproxy, "-db", "-f", str(config)], directory / "haproxy.log")
                stack.callback(proxy.crash)
                url, times = f"http://127.0.0.1:{port}", []
                for number in range(ROUNDS):  # each freezes at another point between two checks
                    cluster.wait_ready()
                    proxy.wait_ready(lambda url=url: is_healthy(url), 60)  # type: ignore[misc]
                    times.append(asyncio.run(leave_frozen_member(cluster, url, 3.5 + 1.7 * number)))
                print(
                    f"| {system} | {mode}, {policy} | {', '.join(f'{one:.1f}' for one in times)} |",
                    flush=True,
                )


def measure(directory: Path, options: argparse.Namespace) -> None:
    """Run the chosen part."""
    find_etcd()  # fail before the first round
    if options.part == "idle":
        compare_idle(directory, [*(checkout.resolve() for checkout in options.beside), ROOT])
    else:
        compare_balancers(directory)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--as-client"]:
        asyncio.run(idle(*sys.argv[2:]))
    parser = new_parser(__doc__)
    parser.add_argument("part", choices=("idle", "frozen"))
    parser.add_argument("--beside", type=Path, nargs="*", default=[], metavar="DIR", help="other checkouts")
    run(measure, parser.parse_args())
