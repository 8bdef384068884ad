"""Which requests count for the checks of outcomes."""

import asyncio
from unittest.mock import Mock

import pytest

from raftkv.lab.chaos.clients.calls import Call
from raftkv.lab.chaos.clients.generators import MAELSTROM_GENERATORS
from raftkv.lab.chaos.clients.keyed import AVAILABILITY, OPERATIONS, KeyedClients, Plan
from raftkv.lab.chaos.interface import cancel_and_wait
from raftkv.lab.chaos.record import Record
from raftkv.lab.checkers.history import Outcome

OK, FAIL, UNKNOWN = Outcome.OK, Outcome.FAIL, Outcome.UNKNOWN


class ScriptedClient(KeyedClients):
    """One client, whose requests end with the given outcomes. The request after those stays in flight."""

    def __init__(self, outcomes):
        plan = Plan("lin-kv", MAELSTROM_GENERATORS["lin-kv"], seed=0, clients=1, seconds=2, availability=1.0)
        super().__init__(Mock(nodes=["n1"], clock=lambda: 0.0), plan)
        self.outcomes = list(outcomes)
        self.is_waiting = asyncio.Event()

    def generate(self, worker=0):
        return {"type": "write", "key": 0, "value": len(self.calls)}

    async def call(self, worker, node, request):
        call = Call(worker, node, request, sent=len(self.calls))
        self.calls.append(call)
        if not self.outcomes:
            self.is_waiting.set()
            await asyncio.Future()
        call.outcome = self.outcomes.pop(0)
        if call.outcome is not UNKNOWN:
            call.returned = call.sent + 0.5
        return call

    async def stop_during_a_request(self, work):
        task = asyncio.create_task(work)
        await self.is_waiting.wait()
        await cancel_and_wait(task)
        self.is_waiting.clear()

    def complaint(self, check=AVAILABILITY):
        """Return why a check does not pass, or an empty string."""
        record = Record({})
        self.conclude(record)
        (finding,) = (one for one in record.findings if one.model == check)
        return finding.verdict.reason


@pytest.mark.parametrize(("result", "first_value"), [(0, 1), (None, 0)])
def test_a_read_of_null_lets_transactions_write_0(result, first_value):
    client = ScriptedClient([])
    client.plan = client.plan._replace(generator=MAELSTROM_GENERATORS["txn-rw-register"])
    client._note(Call(1, "n1", {"type": "txn", "txn": [["r", 0, None]]}, 0.0, 0.1, OK, [["r", 0, result]]))
    assert client._source.version(0) == first_value


@pytest.mark.parametrize(
    ("outcomes", "expected"),
    [
        ([], ""),
        ([OK, OK], ""),
        ([OK, FAIL], "1 of 2 operations succeeded, which is under 100.0%"),
        ([UNKNOWN, OK], "1 of 2 operations succeeded, which is under 100.0%"),
    ],
)
async def test_a_request_counts_unless_it_is_in_flight_when_the_run_ends(outcomes, expected):
    client = ScriptedClient(outcomes)
    await client.stop_during_a_request(client.work(lambda: True))
    assert client.calls[-1].outcome is UNKNOWN
    assert client.complaint() == expected


@pytest.mark.parametrize(("outcomes", "expected"), [([], ""), ([UNKNOWN], "no write succeeded: no reply")])
async def test_a_request_in_flight_does_not_show_that_its_kind_is_broken(outcomes, expected):
    client = ScriptedClient(outcomes)
    await client.stop_during_a_request(client.work(lambda: True))
    assert client.complaint(OPERATIONS) == expected


async def test_a_request_after_the_time_of_the_run_does_not_count():
    client = ScriptedClient([OK, FAIL, OK])
    await client.work(lambda: len(client.calls) < 2)
    await client.finish()
    assert len(client.calls) == 3
    assert client.complaint() == "1 of 2 operations succeeded, which is under 100.0%"


async def test_a_reply_after_the_timeout_counts_as_a_success():
    client = ScriptedClient([UNKNOWN])
    await client.stop_during_a_request(client.work(lambda: True))
    client.calls[0].outcome, client.calls[0].returned = OK, 5.0
    assert client.complaint() == ""


async def test_a_late_reply_to_a_final_read_counts():
    class Late(ScriptedClient):
        async def call(self, worker, node, request):
            for earlier in self.calls:
                earlier.outcome = OK
            return await super().call(worker, node, request)

    client = Late([OK, UNKNOWN, UNKNOWN, OK])
    await client.work(lambda: not client.calls)
    await client.finish()
    assert [call.f for call in client.calls] == ["write", "read", "read"]
