"""With the change log's order, registers need no long search, and invalid histories still fail."""

from random import Random

from raftkv.lab.checkers import Operation, Outcome, Validity
from raftkv.lab.checkers.history import Change
from raftkv.lab.checkers.linearizability.check import check
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.workloads.port import ChangeHistory
from raftkv.lab.workloads.register import RegisterWorkload, narrowed

CLIENTS = 64


class World:
    """One register that many clients use concurrently, with the operations taking effect in random order."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self.history: list[Operation] = []
        self.changes: list[Change] = []
        self._value: str | None = None
        self._seen: dict[int, str | None] = {}
        for batch in range(4):
            for client in random.sample(range(CLIENTS), CLIENTS):
                self._do(client, random.random(), float(batch))

    def truth(self) -> ChangeHistory:
        return ChangeHistory(self.changes)

    def _do(self, client: int, chance: float, at: float) -> None:
        name, value = f"c{client}.{at:g}", self._value
        if chance < 0.4:
            self._output_of_last(client, at, ("read", "r1"), value)
        elif chance < 0.6:
            self._output_of_last(client, at, ("write", "r1", name), None)
            self._write(name)
        else:
            old = self._seen.get(client)
            self._output_of_last(client, at, ("cas", "r1", old, name), value == old)
            if value == old:
                self._write(name)
        self._seen[client] = self._value

    def _output_of_last(
        self, client: int, at: float, request: tuple[str | None, ...], output: object
    ) -> None:
        call = at + self._random.uniform(0, 0.5)
        self.history.append(Operation(client, call, at + 0.9, request, output, Outcome.OK))

    def _write(self, value: str) -> None:
        self._value, revision = value, len(self.changes) + 2
        self.changes.append(Change(revision, b"r1", value.encode(), 2, len(self.changes) + 1, 0))


def workload_of(history: list[Operation]) -> RegisterWorkload:
    workload = RegisterWorkload(CLIENTS)
    client = workload.client(1)
    for one in history:
        client.record(one.input, one.call, one.returned or 0.0, one.output, one.outcome)
    return workload


def test_many_concurrent_clients_need_no_search_with_the_change_log() -> None:
    """Without the change log's order, such a history can exhaust the search budget: a false alarm."""
    for seed in range(20):
        world = World(Random(seed))
        verdict = check(narrowed(world.history, world.truth()), CasRegister(), max_steps=20_000)
        assert verdict.validity is Validity.VALID, (seed, verdict)
        (finding,) = workload_of(world.history).check(world.truth())
        assert finding.verdict.validity is Validity.VALID


def test_without_the_change_log_some_histories_exhaust_the_search() -> None:
    worlds = [World(Random(seed)) for seed in range(5)]
    found = [check(world.history, CasRegister(), max_steps=20_000).validity for world in worlds]
    assert Validity.UNKNOWN in found and Validity.INVALID not in found


def test_narrowing_never_widens_an_operation() -> None:
    world = World(Random(1))
    before = {(one.process, int(one.call)): one for one in world.history}
    for one in narrowed(world.history, world.truth()):
        whole = before[one.process, int(one.call)]
        assert one.returned is not None and whole.returned is not None
        assert whole.call <= one.call <= one.returned <= whole.returned
        assert (one.input, one.output) == (whole.input, whole.output)


def test_stale_read_is_still_refused() -> None:
    history = [
        Operation(1, 0.0, 1.0, ("write", "r1", "a"), None, Outcome.OK),
        Operation(1, 2.0, 3.0, ("write", "r1", "b"), None, Outcome.OK),
        Operation(2, 4.0, 5.0, ("read", "r1"), "a", Outcome.OK),
    ]
    changes = [Change(2, b"r1", b"a", 2, 1, 0), Change(3, b"r1", b"b", 2, 2, 0)]
    assert narrowed(history, ChangeHistory(changes)) == history
    (finding,) = workload_of(history).check(ChangeHistory(changes))
    assert finding.verdict.validity is Validity.INVALID


def test_a_repeated_value_neither_convicts_a_failed_write_nor_hides_a_stale_read():
    def verdict(last_read):
        steps = [("write", "0"), ("write", ""), ("write", "0"), ("write", "")]
        history = [
            Operation(1, at, at + 0.5, (f, "r1", value), None, Outcome.FAIL if at == 3 else Outcome.OK)
            for at, (f, value) in enumerate(steps)
        ]
        history.append(Operation(1, 4, 4.5, ("read", "r1"), last_read, Outcome.OK))
        changes = [
            Change(at + 2, b"r1", value.encode(), 2, at + 1, 0) for at, (_, value) in enumerate(steps[:3])
        ]
        return workload_of(history).check(ChangeHistory(changes))[0].verdict.validity

    assert (verdict("0"), verdict("")) == (Validity.VALID, Validity.INVALID)
