"""When a run's workload ends."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from raftkv.lab.chaos.ending import OVERTIME_ATTEMPTS, Ending
from raftkv.lab.chaos.interface import Effect, FaultRecord
from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.systems.maelstrom.clients import NodeClients
from tests.lab.chaos.nemesis.virtual_nodes import virtual_run


def ending(acknowledged, *, overtime):
    """Return the ending of a minute whose only fault lasted from 58 s to 59 s."""
    fault = FaultRecord("kill-one", "kill", ("n1",), "", 58, 59, (Effect("processes killed", 1),))
    record = Record({"time": 60, "min_ops": 2, "kinds": [["kill-one", "kill"]]}, faults=[fault])
    return Ending(record, acknowledged, overtime=overtime)


def test_a_run_with_enough_coverage_ends_when_its_time_is_up():
    made = ending([58.5, 59.5], overtime=True)
    assert (made.is_reached(59.9), made.is_reached(60)) == (False, True)


def test_the_clients_go_on_until_the_last_fault_is_covered():
    made = ending(acknowledged := [58.5], overtime=True)
    assert (made.is_reached(61), made.next_kinds(61)) == (False, [])
    acknowledged.append(62)
    assert made.is_reached(62)


def test_no_fault_follows_a_given_time():
    made = ending([], overtime=False)
    assert (made.is_reached(69), made.next_kinds(69)) == (True, [])


def test_overtime_repeats_a_kind_that_had_an_effect_but_too_few_operations():
    made = ending([50], overtime=True)
    assert (made.is_reached(69), made.is_reached(made.deadline)) == (False, True)
    assert [made.next_kinds(69) for _ in range(OVERTIME_ATTEMPTS)] == [["kill-one"]] * OVERTIME_ATTEMPTS
    assert made.is_reached(69)


def test_a_system_that_has_stopped_serving_gets_no_overtime():
    made = ending([2], overtime=True)
    assert (made.is_reached(69), made.next_kinds(69)) == (True, [])


def dies_after_two_seconds(body, sign):
    is_answer = body["type"] in ("read_ok", "write_ok", "cas_ok", "error")
    is_dead = asyncio.get_running_loop().time() > 2
    return body | {"type": "error", "code": 13} if is_answer and is_dead else body


@pytest.mark.slow
@pytest.mark.parametrize(("timeout", "last_fault"), [(30, 60), (80, 82)])
def test_the_faults_of_a_dead_cluster_end_with_its_timeout(timeout, last_fault, monkeypatch, tmp_path):
    monkeypatch.setattr(NodeClients, "finish", AsyncMock())  # its vain requests would be most of the work
    flags = {"overtime": True, "rate": 5, "timeout": timeout}
    record = virtual_run(monkeypatch, tmp_path, translate=dies_after_two_seconds, **flags)
    assert last_fault - 20 < max(one.begun for one in record.faults) < last_fault
