"""A fault counts only if its effect was seen, whatever a user's nodes do to escape it."""

import asyncio
import os
import socket
import sys
from contextlib import asynccontextmanager
from random import Random
from unittest.mock import Mock

import pytest

from raftkv.lab.chaos.checks.coverage import Thresholds
from raftkv.lab.chaos.checks.verdict import judge
from raftkv.lab.chaos.clients.generators import GENERATORS
from raftkv.lab.chaos.clients.keyed import Plan
from raftkv.lab.chaos.errors import FaultFailed
from raftkv.lab.chaos.nemesis import partitions, targets
from raftkv.lab.chaos.nemesis.processes import Kill, Pause
from raftkv.lab.chaos.record import RunVerdict
from raftkv.lab.chaos.systems.user_class.adapter import Adapter
from raftkv.lab.chaos.systems.user_class.clients import CustomClients
from raftkv.lab.chaos.systems.user_class.cluster import CustomCluster
from raftkv.lab.proxy.network import CLIENTS
from tests.lab.chaos.records import a_record
from tests.waiting import until

pytestmark = pytest.mark.e2e

SERVER = """
import os, socket, sys, threading, time
port, upstream = map(int, sys.argv[1:])
if os.fork():
    os.wait()
os.setsid()

def echo(connection):
    while data := connection.recv(100):
        connection.sendall(data)

def talk():
    while upstream:
        try:
            with socket.create_connection(("127.0.0.1", upstream)) as connection:
                while connection.send(b"x"):
                    time.sleep(0.01)
        except OSError:
            time.sleep(0.01)

threading.Thread(target=talk).start()
server = socket.create_server(("127.0.0.1", port))
while True:
    threading.Thread(target=echo, args=(server.accept()[0],)).start()
"""
"""An echo server in a child with its own session, as PostgreSQL's are. It keeps sending to ``upstream``."""


class OwnSession:
    shared_port = True

    def command(self, node):
        upstream = 0 if node == node.cluster[0] else self.upstream(node.cluster[0])
        return [sys.executable, "-IS", "-c", SERVER, node.port, upstream]

    def upstream(self, first):
        return first.peer_address[1]

    def perform(self, node, f, key, value):
        raise NotImplementedError


class AvoidsProxy(OwnSession):
    def upstream(self, first):
        return first.port


class Elsewhere(OwnSession):
    """The command only waits, as one that starts a container does. The test runs the servers."""

    def command(self, node):
        return ["sleep", "600"]

    def role(self, node):
        return "leader" if node.name == "n1" else "follower"


@asynccontextmanager
async def running(name, tmp_path):
    cluster = CustomCluster(Adapter(f"{__name__}:{name}"), 3, tmp_path, Random(0))
    try:
        await cluster.setup()
        yield cluster
    finally:
        await cluster.teardown()


@asynccontextmanager
async def serving(node, upstream=0):
    """Run the server of a node outside its process tree."""
    words = [sys.executable, "-IS", "-c", SERVER.replace("os.fork()", "0"), str(node.port), str(upstream)]
    process = await asyncio.create_subprocess_exec(*words, stderr=asyncio.subprocess.DEVNULL)
    try:
        yield
    finally:
        process.kill()
        await process.wait()


def echoes(node, seconds):
    try:
        with socket.create_connection(node.address, seconds) as connection:
            connection.sendall(b"x")
            return connection.recv(1) == b"x"
    except OSError:
        return False


async def test_a_pause_and_a_partition_reach_children_in_other_sessions(tmp_path):
    async with running("OwnSession", tmp_path) as cluster:
        await until(lambda: cluster.output("n2") > 0)
        pause, partition = Pause(targets.named("n3")), partitions.Partition(partitions.leader_alone)
        await pause.begin(cluster, Random(0))
        await until(lambda: pause._silence._before)
        assert not await asyncio.to_thread(echoes, cluster.views["n3"], 0.2)
        assert dict(await pause.end())["seconds stopped"] > 0
        await partition.begin(cluster, Random(0))
        await until(lambda: cluster.network.link("n2", "n1").counters.held > 0)
        assert dict(await partition.end())["bytes held"] > 0


@pytest.mark.parametrize(("kind", "word"), [(Pause, "paused"), (Kill, "killed")])
async def test_an_answer_from_a_stopped_node_fails_the_fault(kind, word, tmp_path):
    async with running("Elsewhere", tmp_path) as cluster, serving(node := cluster.views["n2"]):
        fault = kind(targets.named("n2"))
        await fault.begin(cluster, Random(0))
        await until(lambda: fault._silence._before)
        async with asyncio.timeout(20):
            while not await asyncio.to_thread(echoes, node, 20):
                await asyncio.sleep(0.01)
        with pytest.raises(FaultFailed, match=f"n2 answered while {word}"):
            await fault.end()


async def test_connections_that_arrive_together_share_the_search_for_their_processes(tmp_path, monkeypatch):
    cluster = CustomCluster(Adapter(f"{__name__}:Elsewhere"), 3, tmp_path, Random(0))
    cluster.clock = lambda: 0.0
    monkeypatch.setattr("raftkv.lab.chaos.systems.proxied.port_holders", search := Mock(return_value={}))
    assert {cluster.network.identify(0, port) for port in range(1, 20)} == {""}
    assert search.call_count == 2
    await asyncio.sleep(0)
    assert (cluster.network.identify(0, 19), search.call_count) == ("", 3)  # no new search for processes
    await asyncio.sleep(0)
    search.return_value = {20: os.getpid()}
    assert cluster.network.identify(0, 20) == CLIENTS


async def test_a_connection_that_avoids_the_proxy_fails_the_partition(tmp_path):
    async with running("AvoidsProxy", tmp_path) as cluster:
        with pytest.raises(FaultFailed, match="n2 was connected to n1 during the cut"):
            async with asyncio.timeout(20):
                while True:  # until n2 has connected
                    cluster.block([("n1", "n2")])()
                    await asyncio.sleep(0.01)


async def test_a_cut_holds_a_message_whose_sender_has_closed_its_connection(tmp_path):
    async with running("Elsewhere", tmp_path) as cluster, serving(first := cluster.views["n1"]):
        undo, counters = cluster.block([("n2", "n1")]), cluster.network.link("", "n1").counters
        for _ in range(10):  # all before the proxy can look for their owner
            with socket.create_connection(first.peer_address) as connection:
                connection.sendall(b"x")
        await until(lambda: counters.held + counters.passed >= 10)
        assert counters.passed == 0
        assert dict(undo())["bytes held"] == 10
        assert cluster.had_wider_cuts


@pytest.mark.parametrize(
    ("name", "group", "unused"),
    [
        ("AvoidsProxy", "partition", "the nodes never used node.peer_address"),
        ("OwnSession", "client-links", "the clients never used node.address"),
        ("OwnSession", "partition", ""),
        ("AvoidsProxy", "pause", ""),
    ],
)
async def test_faults_on_proxies_that_nobody_uses_never_pass(name, group, unused, tmp_path):
    seen, record = a_record(), a_record()
    async with running(name, tmp_path) as cluster:
        await until(lambda: name == "AvoidsProxy" or cluster.output("n2") > 0)
        CustomClients(cluster, Plan("register", GENERATORS["register"], 0, 0)).conclude(seen)
    record.facts["unused_addresses"] = seen.facts["unused_addresses"]
    record.reasons, record.findings = [], [one for one in record.findings if not one.verdict.reason]
    record.faults = [record.faults[0]._replace(group=group)]
    judge(record, Thresholds((), record.facts["time"], min_ops=1))
    assert [one.partition(",")[0] for one in record.reasons] == ([unused] if unused else [])


def test_a_run_with_a_failed_fault_never_passes():
    verdicts = []
    for leak in ("", "n2 answered while paused"):
        record = a_record()
        record.reasons, record.findings = [], [one for one in record.findings if not one.verdict.reason]
        record.faults.append(record.faults[0]._replace(kind="pause-one", effects=(), leak=leak))
        judge(record, Thresholds((), record.facts["time"], min_ops=1))
        verdicts.append((record.verdict, record.reasons))
    reason = "the fault pause-one failed: n2 answered while paused"
    assert verdicts == [(RunVerdict.PASSED, []), (RunVerdict.INCONCLUSIVE, [reason])]
