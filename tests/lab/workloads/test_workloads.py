"""Every workload finds a correct cluster valid, and is deterministic."""

from collections import Counter
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.errors import ConfigError, RequestTimedOut
from raftkv.lab.checkers import MODELS, Validity, check_list_append
from raftkv.lab.checkers.formats.records import parse_records
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.registry import CheckOptions
from raftkv.lab.workloads import NAMES, make
from raftkv.lab.workloads.lock import LockWorkload
from raftkv.lab.workloads.port import NotSent
from raftkv.schema.election import CampaignRequest, ResignRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.lock import LockRequest, UnlockRequest
from tests.lab.workloads.playing import ForwardingPort, play

pytestmark = pytest.mark.slow

RIGHT = [name for name in NAMES if name != "unfenced"]


@pytest.mark.parametrize("name", RIGHT)
def test_workload_on_a_correct_cluster_is_valid(name: str) -> None:
    played = play(name)
    assert played.validity() is Validity.VALID, played.explained()
    assert all(finding.operations for finding in played.findings())
    done = [outcome for _, _, outcome in played.outcomes]
    assert done.count(Outcome.OK) > 0.7 * len(done)


@pytest.mark.parametrize("name", RIGHT)
def test_its_histories_are_read_and_found_valid(name: str) -> None:
    played = play(name, words=25)
    histories = played.workload.histories(played.truth)
    assert sorted(histories) == sorted(finding.model for finding in played.findings())
    for model, lines in histories.items():
        examined = MODELS[model]("\n".join(lines) + "\n", model, CheckOptions())
        assert examined.verdict.validity is Validity.VALID, examined.verdict
        assert examined.operations > 0


@pytest.mark.parametrize("name", RIGHT)
def test_without_a_change_log_no_history_is_invalid(name: str) -> None:
    for model, lines in play(name, words=25).workload.histories(None).items():
        examined = MODELS[model]("\n".join(lines) + "\n", model, CheckOptions())
        assert examined.verdict.validity is not Validity.INVALID, examined.verdict


def test_anomalies_name_a_client_alike_after_an_indeterminate_operation():
    workload = make("append", clients=4, random=Random(1))
    client, read = workload.client(3), ("txn", (("r", "k", None),))
    client.record(read, 0.0, None, None, Outcome.UNKNOWN)
    client.record(read, 1.0, 2.0, (("r", "k", (7,)),), Outcome.OK)
    assert [one.process for one in client.history] == [3, 1003]
    assert check_list_append(client.history).anomalies[0].text.startswith("T1 is process c3: ")


@pytest.mark.parametrize("name", NAMES)
def test_same_seed_gives_the_same_operations_and_responses(name: str) -> None:
    one, other = play(name, seed=5, words=15), play(name, seed=5, words=15)
    assert one.outcomes == other.outcomes
    assert one.workload.histories(one.truth) == other.workload.histories(other.truth)


@pytest.mark.parametrize("name", NAMES)
def test_operations_can_be_written_in_a_scenario(name: str) -> None:
    workload, random = make(name, clients=6, random=Random(1)), Random(2)
    for number in range(6):
        for _ in range(60):
            words = workload.draw(random, number)
            assert words and all(word and not word.isspace() and " " not in word for word in words)


@pytest.mark.parametrize("name", [name for name in RIGHT if name != "mixed"])
def test_unknown_operation_is_named(name: str) -> None:
    workload = make(name, clients=1, random=Random(1))
    attempt: Any = workload.client(0).run(("fly", "away"), SimpleNamespace(now=float))
    with pytest.raises(ConfigError, match="fly"):
        attempt.send(None)


def test_a_workload_that_does_not_exist_is_named() -> None:
    with pytest.raises(ConfigError, match="no workload 'chess'; there are register, append, "):
        make("chess", clients=1, random=Random(1))


def test_few_clients_do_all_parts_of_a_mixed_run_in_turn() -> None:
    workload, random = make("mixed", clients=2, random=Random(1)), Random(2)
    names = {workload.draw(random, number)[0] for number in range(2) for _ in range(200)}
    assert names == set(NAMES) - {"unfenced", "mixed"}


def test_unfenced_lock_fails_when_a_holder_pauses() -> None:
    """The store is not at fault: a lease expires even if its holder still believes in it."""
    found = [play("unfenced", seed=seed) for seed in (1, 2, 3)]
    assert Validity.INVALID in [one.validity() for one in found]
    reasons = [finding.verdict.reason for one in found for finding in one.findings()]
    assert any("expected under pauses" in reason for reason in reasons)


@pytest.mark.parametrize("lost_revokes", [0, 2])
@pytest.mark.parametrize(
    ("name", "lost"),
    [
        ("lock", LockRequest),
        ("lock", UnlockRequest),
        ("election", CampaignRequest),
        ("election", ResignRequest),
    ],
)
def test_a_client_does_not_queue_behind_a_key_that_it_abandoned(name, lost, lost_revokes):
    """Its lease may never expire, because each new leader renews all leases."""
    losses = [lost, *[LeaseRevokeRequest] * lost_revokes]

    class Lossy(ForwardingPort):
        async def call(self, message):
            if losses and isinstance(message, losses[0]):
                if losses.pop(0) in (LockRequest, CampaignRequest):
                    await self.port.call(message)
                raise RequestTimedOut("no response")
            return await self.port.call(message)

    take, leave = (
        (("acquire", "600"), ("release",)) if name == "lock" else (("campaign", "v", "600"), ("resign",))
    )
    workload, script = make(name, clients=1, random=Random(1)), [take, leave, take, *[take] * lost_revokes]
    workload.draw = lambda *_: script.pop(0)
    played = play(workload, clients=1, words=len(script), bend=Lossy, last=False)
    assert not losses
    assert played.outcomes[-1] == (0, take, Outcome.OK)
    assert played.validity() is Validity.VALID, played.explained()


@pytest.mark.parametrize("error", [NotSent, RequestTimedOut])
@pytest.mark.parametrize("name", NAMES)
def test_an_operation_that_no_node_answered_is_not_acknowledged(name, error) -> None:
    """Three of every five requests get no answer, which leaves clients with leases but without the lock."""
    counts = Counter()

    class Flaky(ForwardingPort):
        def count(self):
            counts["sent"] += 1
            if counts["sent"] % 5 < 3:
                raise error("no answer")
            counts["answered"] += 1

        async def call(self, message):
            self.count()
            return await super().call(message)

        def watch(self, request):
            self.count()
            return super().watch(request)

        def observe(self, request):
            self.count()
            return super().observe(request)

    workload, unanswered = make(name, clients=1, random=Random(1)), set()
    client = workload.client(0)

    async def run(words, port):
        sent, counts["answered"] = counts["sent"], 0
        result = await client.run(words, port)
        if counts["sent"] > sent and not counts["answered"]:
            unanswered.add(result)
        return result

    workload.client = lambda number: SimpleNamespace(run=run, give_up=client.give_up)
    play(workload, clients=1, words=80, bend=Flaky, last=False)
    assert unanswered and Outcome.OK not in unanswered


@pytest.mark.parametrize("name", ["lock", "election"])
def test_an_attempt_whose_lease_was_not_granted_has_failed(name) -> None:
    class NoGrants(ForwardingPort):
        async def call(self, message):
            if isinstance(message, LeaseGrantRequest):
                raise RequestTimedOut("no answer")
            return await super().call(message)

    played = play(name, clients=1, bend=NoGrants)
    assert {outcome for _, words, outcome in played.outcomes if words[0] in ("acquire", "campaign")} == {
        Outcome.FAIL
    }


def test_with_long_holds_a_holder_updates_more_and_a_client_without_the_lock_moves_on() -> None:
    def updates_per_hold(has_long_holds, holds_lock):
        workload, random = LockWorkload(1), Random(1)
        workload.has_long_holds = has_long_holds
        workload.sessions.append(SimpleNamespace(number=0, holds_lock=holds_lock))
        verbs = Counter(workload.draw(random, 0)[0] for _ in range(2000))
        return verbs["update"] / verbs["acquire"]

    assert updates_per_hold(True, True) > 3 * updates_per_hold(False, True)
    assert updates_per_hold(True, False) == 0


def test_a_read_of_the_set_is_in_numerical_order() -> None:
    [lines] = play("set").workload.histories(None).values()
    reads = [one.output for one in parse_records("\n".join(lines), "set").operations if one.output]
    assert max(map(len, reads)) > 10
    assert all(list(one) == sorted(one) for one in reads)
