"""A simulated cluster whose nodes a test calls directly."""

import asyncio

import pytest

from raftkv.errors import RaftKvError
from raftkv.lab.sim.scenario import Scenario
from raftkv.lab.sim.world.handlers import on
from raftkv.schema.kv import PutRequest, RangeRequest
from tests.lab.sim.cluster import SimCluster


class Cluster(SimCluster):
    """A stage with an elected leader that records its members' events."""

    def __init__(self, scenario=None):
        super().__init__(scenario)
        self.events = []
        on(self.world.events, "happened", lambda _node, event: self.events.append(event))
        self.first_leader = self.leader()
        self.followers = [number for number in self.world.members if number != self.first_leader]
        self.run(1)

    def call(self, number, work):
        member = self.member(number)
        return self.loop.run_until_complete(self.world.call_in(member, work(member.node)))

    def put(self, number, key):
        return self.call(number, lambda node: node.propose(PutRequest(key, b"v")))

    def keys(self, number):
        found = self.member(number).node.machine.store.range(RangeRequest(b"\0", b"\0"))
        return [pair.key for pair in found.kvs]

    def restart(self, number, *while_down):
        self.play(f"kill n{number}", *(f"{fault} n{number}" for fault in while_down), f"start n{number}")
        self.wait_for(lambda: self.member(number).node)

    def seen(self, kind):
        return [event for event in self.events if type(event) is kind]

    def in_background(self, number, work, every):
        """Repeat a request at a member; failures are ignored, as by a client that retries."""

        async def repeat():
            while True:
                try:
                    await work(self.member(number).node)
                except RaftKvError:
                    continue
                await asyncio.sleep(every)

        self.world.run_in(self.member(number), repeat, "client")

    def keep_writing(self, number):
        self.in_background(number, lambda node: node.propose(PutRequest(b"load", b"v")), 0.2)


@pytest.fixture
def make_cluster():
    made = []

    def make(**scenario):
        made.append(Cluster(Scenario(**scenario)))
        return made[-1]

    yield make
    for cluster in made:
        cluster.close()
