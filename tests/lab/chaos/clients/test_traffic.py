"""Clients that only read, quiet periods, the rate and the values, in virtual time."""

import asyncio
from collections import Counter
from itertools import pairwise
from types import SimpleNamespace

from raftkv.lab.chaos.clients.calls import Call
from raftkv.lab.chaos.clients.generators import GENERATORS
from raftkv.lab.chaos.clients.keyed import KeyedClients, Plan
from raftkv.lab.chaos.systems.user_class.build import MIX
from raftkv.lab.checkers.history import Outcome
from tests.lab.chaos.nemesis.loop import loop as loop

__all__ = ["loop"]


class Served(KeyedClients):
    async def call(self, worker, node, request):
        self.calls.append(call := Call(worker, node, request, self.system.clock(), outcome=Outcome.OK))
        await asyncio.sleep(0.05)
        return call


def calls_of(loop, workload="register", **options):
    system = SimpleNamespace(nodes=("n1", "n2", "n3"), clock=loop.time)
    clients = Served(system, Plan(workload, GENERATORS[workload], 0, 6, MIX, 30, **options))
    loop.run_until_complete(clients.work(lambda: loop.time() < 30))
    return clients.calls


def pauses(calls, seconds):
    return sum(two.sent - one.sent > seconds for one, two in pairwise(calls))


def test_each_node_has_a_client_that_only_reads(loop):
    writers = {call.process: call.node for call in calls_of(loop, "append") if call.keys_written}
    assert writers == {1: "n1", 2: "n2", 3: "n3"}


def test_quiet_periods_begin_without_requests_and_continue_without_writes(loop):
    calls = calls_of(loop)
    assert (pauses(calls, 0.5), pauses(calls, 1)) == (2, 0)
    assert pauses([call for call in calls if call.keys_written], 1.5) == 2


def test_the_rate_is_that_of_all_clients_together(loop):
    assert 270 < len(calls_of(loop, rate=10)) < 330


def test_one_register_gets_repeated_and_extreme_values_and_the_others_new_ones(loop):
    written = Counter(call.written for call in calls_of(loop) if call.keys_written)
    assert {value for value, count in written.items() if count > 1} == {0, 1, 2, -1, 2**31 - 1}
    assert list(written.values()).count(1) > written.total() / 2


def test_a_rate_of_zero_sends_nothing(loop):
    assert calls_of(loop, rate=0) == []


def test_some_keys_are_written_once_and_read_back_at_each_node(loop):
    calls = calls_of(loop)
    writes = Counter(call.key for call in calls if call.keys_written)
    once = [key for key, count in writes.items() if count == 1][:10]
    readers = [{call.node for call in calls if call.key == key and call.f == "read"} for key in once]
    assert readers == [{"n1", "n2", "n3"}] * 10
