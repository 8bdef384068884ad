"""The mixed workload: all workloads in one run, each on its own keys.

An operation starts with the name of the workload that it belongs to: ``bank transfer b1 b2 5``.
"""

from collections.abc import Callable, Sequence
from random import Random

from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv
from raftkv.lab.workloads.append import AppendWorkload
from raftkv.lab.workloads.bank import BankWorkload
from raftkv.lab.workloads.counter import CounterWorkload
from raftkv.lab.workloads.election import ElectionWorkload
from raftkv.lab.workloads.elements import SetWorkload
from raftkv.lab.workloads.kv import KvWorkload
from raftkv.lab.workloads.lease import LeaseWorkload
from raftkv.lab.workloads.lock import LockWorkload
from raftkv.lab.workloads.port import (
    READ,
    ChangeHistory,
    ChaosWorkload,
    Client,
    Finding,
    OperationWords,
    Port,
)
from raftkv.lab.workloads.record import NO_CHANGE_LOG, Compactions
from raftkv.lab.workloads.register import RegisterWorkload
from raftkv.lab.workloads.watch import WatchWorkload

TURNS = (
    "kv", "watch", "append", "lease", "register", "lock", "bank", "election", "kv", "set", "watch", "counter",
)  # fmt: skip
"""The workloads that are assigned to clients, round-robin."""


class MixedClient:
    """One client of all workloads."""

    def __init__(self, client: Callable[[str], Client]) -> None:
        self._make = client
        self._clients: dict[str, Client] = {}
        self._last: Client | None = None

    async def run(self, words: OperationWords, port: Port) -> Outcome:
        return await self._client(words).run(words[1:], port)

    def give_up(self, words: OperationWords, begun: float) -> None:
        self._client(words).give_up(words[1:], begun)

    def answer(self) -> str:
        return self._last.answer() if self._last is not None else ""

    def _client(self, words: OperationWords) -> Client:
        """Return the client of the workload that an operation's first word names, creating it if needed."""
        name = words[0]
        if name not in self._clients:
            self._clients[name] = self._make(name)
        self._last = self._clients[name]
        return self._last


class MixedWorkload:
    """Clients of all workloads. Each workload has at least one client, and each client few workloads."""

    name = "mixed"
    parts = tuple(dict.fromkeys(TURNS))
    probes: Sequence[str] = KvWorkload.probes

    def __init__(self, clients: int, random: Random) -> None:
        self.clients = clients
        compactions = Compactions()
        parts: list[ChaosWorkload] = [
            KvWorkload.generate(clients, random, compactions),
            RegisterWorkload.generate(clients, random),
            AppendWorkload.generate(clients, random),
            SetWorkload.generate(clients, random),
            BankWorkload.generate(clients, random),
            CounterWorkload.generate(clients, random),
            WatchWorkload.generate(clients, random, compactions),
            LeaseWorkload.generate(clients, random),
            LockWorkload.generate(clients, random),
            ElectionWorkload.generate(clients, random),
        ]
        self._parts = {part.name: part for part in parts}
        self._used: dict[str, dict[int, None]] = {}
        """Workload -> the clients that have used it, as an ordered set."""

    def client(self, number: int) -> MixedClient:
        return MixedClient(lambda name: self._client_of(name, number))

    def _client_of(self, name: str, number: int) -> Client:
        self._used.setdefault(name, {})[number] = None
        return self._parts[name].client(number)

    def _turns(self, number: int) -> Sequence[str]:
        """Return the workloads that are assigned to a client."""
        if self.clients >= len(TURNS):
            return (TURNS[number % len(TURNS)],)
        return TURNS[number % self.clients :: self.clients]

    def draw(self, random: Random, number: int) -> OperationWords:
        name = random.choice(self._turns(number))
        return (name, *self._parts[name].draw(random, number))

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        name = random.choice(self._turns(number))
        return _named(name, self._parts[name].draw_read(random, number))

    def draw_probe(self, random: Random, number: int, probe: str) -> OperationWords | None:
        """Let a client read in its own workload. Only kv has every other probe."""
        name = random.choice(self._turns(number)) if probe == READ else KvWorkload.name
        return _named(name, self._parts[name].draw_probe(random, number, probe))

    def draw_edge(self, random: Random, number: int) -> OperationWords | None:
        name = random.choice(self._turns(number))
        return _named(name, self._parts[name].draw_edge(random, number))

    async def prepare(self, port: Port) -> None:
        for part in self._parts.values():
            await part.prepare(port)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        names = [name for name, numbers in self._used.items() if number in numbers]
        return [(name, *words) for name in names for words in self._parts[name].last_words(number)]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        """Check each part. Without a change log, the verdict on the kv part is unknown."""
        found = [finding for name in self._used for finding in self._parts[name].check(truth)]
        if truth is not None:
            return found
        return [one._replace(verdict=NO_CHANGE_LOG) if one.model == MvccKv.name else one for one in found]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        found: dict[str, Sequence[str]] = {}
        for name in self._used:
            found |= self._parts[name].histories(truth)
        if truth is None:  # the revisions of the other workloads' writes would look like skipped ones
            found.pop(MvccKv.name, None)
        return found


def _named(workload: str, words: OperationWords | None) -> OperationWords | None:
    """Put the name of its workload before an operation, if there is one."""
    return (workload, *words) if words else None
