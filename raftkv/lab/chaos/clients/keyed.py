"""The clients of a user's system or node. A subclass says how an operation reaches a node."""

import asyncio
from abc import ABC, abstractmethod
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import cycle, islice
from math import inf
from random import Random
from typing import NamedTuple

from raftkv.lab.chaos.checks.verdict import OPERATIONS, violation
from raftkv.lab.chaos.clients.calls import Call, check_registers, event_log, history_lines, is_plainly_invalid
from raftkv.lab.chaos.clients.generators import Generator, Key, Mix, Request, Source
from raftkv.lab.chaos.clients.traffic import (
    BACKOFF_SECONDS,
    FINAL_OPERATIONS,
    FINAL_SECONDS,
    Traffic,
    Work,
    think_and_back_off,
    together,
)
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.histories import check_events, finding_of
from raftkv.lab.chaos.interface import System
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.record import Record
from raftkv.lab.checkers.elle.levels import STRICT
from raftkv.lab.checkers.formats.records import RW_REGISTER
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.linearizability.models import CasRegister, Model
from raftkv.lab.checkers.report import Report
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.workloads.port import CAS, Finding
from raftkv.lab.workloads.record import MAX_CLIENTS

CLIENTS_PER_NODE, MIN_CLIENTS = 2, 6
"""The default number of clients. Half of them write, and most anomalies need several writers."""

BUSY_KEYS = 20
"""The keys of a busy spell. With many keys, a lost write is less often overwritten before it is read."""

READ_SHARE = 0.25
"""The share of reads among the operations of a client that also writes."""

WRITE_ONCE_SHARE, WRITE_ONCE_SECONDS = 0.1, 1.0
"""The share of usual requests that write a key of their own, and the least time between two of them."""

READ_BACK_SHARE, READ_BACK_KEYS = 0.2, 24
"""The share of usual requests that read such a key back, and how many of the latest ones are read."""

MISSING_KEY_ATTEMPTS = 2
"""Failed reads at each node after which sequences avoid missing keys, unless such a read has succeeded."""

MAX_WATCHED_CALLS = 2000
"""A register with more operations is checked only after the run, because that would hold up the clients."""

AVAILABILITY = "availability"
"""Name of the check for ``--availability``."""


class Plan(NamedTuple):
    """The settings of the clients. ``consistency`` is the claim for transactions, and ``model`` a user's."""

    workload: str
    generator: Generator
    seed: int
    clients: int = 0
    mix: Mix = Mix()
    seconds: float = 0.0
    rate: float = inf
    availability: float = 0.0
    consistency: str = ""
    model: Model | None = None
    extra_clients: int = 0

    @staticmethod
    def of(options: RunOptions, generator: Generator, usual: Mix, busy_clients: int) -> Plan:
        """Return the plan for a run's options, which override the ``usual`` mix, also in busy spells."""
        clients = options.clients or max(MIN_CLIENTS, CLIENTS_PER_NODE * options.nodes)
        # A user who has raised --max-writes-per-key may have no further keys.
        has_fixed_keys = options.key_count or options.max_writes_per_key > usual.max_writes_per_key
        mix = usual._replace(
            keys=options.key_count or usual.keys,
            max_txn_length=options.max_txn_length or usual.max_txn_length,
            max_writes_per_key=options.max_writes_per_key or usual.max_writes_per_key,
            extra_keys=0 if has_fixed_keys or options.has_fixed_pace else BUSY_KEYS - usual.keys,
        )
        # With many clients on few keys, the check would take too long.
        has_fixed_clients = options.clients or options.has_fixed_pace or mix.keys + mix.extra_keys < BUSY_KEYS
        return Plan(
            workload=options.workload,
            generator=generator,
            seed=options.seed,
            clients=clients,
            mix=mix,
            seconds=options.seconds,
            rate=options.rate,
            availability=options.availability,
            consistency=options.consistency,
            extra_clients=0 if has_fixed_clients else max(busy_clients - clients, clients),
        )


class KeyedClients[C: Call](ABC):
    """The ``RunClients`` of a run, numbered from 1, and their ``calls``. Each client stays with one node."""

    def __init__(self, system: System, plan: Plan) -> None:
        self.system = system
        self.plan = plan
        self.count, self.extra = plan.clients, plan.extra_clients
        self.traffic = Traffic(system.clock, plan.seconds, plan.rate)
        if CAS in plan.generator.results and plan.model is None:
            self.traffic.probes.append(CAS)  # a cas, like a read, can expose a stale leader
        self.calls: list[C] = []
        self._completed: list[C] = []  # the calls whose client waited until the reply or the timeout
        self._unknown_to_idle: C | None = None  # the latest write that a probed leader cannot have
        self._written_once = deque[C](maxlen=READ_BACK_KEYS)  # the latest writes of keys of their own
        self._next_write_once = 0.0
        self._failed_reads = Counter[str]()  # by node
        self._has_read_missing_key = False
        self._by_key: dict[Key, list[C]] = defaultdict(list)  # the first ``_indexed`` of ``calls``
        self._indexed = 0
        self._unchecked: set[Key] = set()  # the keys with a new reply, for ``check_for_violation``
        self._random = Random(f"{plan.seed}:clients")  # noqa: S311
        self._source = Source(self._random, plan.mix, lambda: self.traffic.is_busy)
        self._generations = Counter[int]()  # for each client, its indeterminate operations so far
        self._report: Report | None = None

    @abstractmethod
    async def call(self, worker: int, node: str, request: Request) -> C:
        """Send a request once, add it to ``calls``, and wait for its reply for a while."""

    async def prepare(self) -> None:
        """Do nothing: the nodes start empty."""
        return

    async def work(self, keep_going: Callable[[], bool]) -> None:
        await self._work(self.count, self.system.nodes, keep_going, self._operate, self.extra)

    def check_for_violation(self) -> bool:
        """Check the registers that have new replies. Other histories are too costly to check so often."""
        if self.plan.generator.model != CasRegister.name:
            return False
        for call in self.calls[self._indexed :]:
            self._by_key[call.key].append(call)
        histories = [self._by_key[key] for key in self._unchecked]
        self._indexed, self._unchecked = len(self.calls), set()
        return any(is_plainly_invalid(calls) for calls in histories if len(calls) <= MAX_WATCHED_CALLS)

    async def finish(self) -> None:
        """Read every key that was written, so that a lost write shows."""
        if (read := self.plan.generator.read) is None:
            return
        changes = (call for call in self.calls if _succeeded(call) and call.output is not False)
        keys = list(dict.fromkeys(key for call in changes for key in call.keys_written))
        nodes = self.system.nodes

        async def read_all(worker: int) -> None:
            """Read this worker's share of the keys. After a failure, try the next node."""
            next_nodes = islice(cycle(nodes), worker, None)  # each worker starts at another node
            node = next(next_nodes)
            for key in keys[worker :: self.count]:
                deadline = self.system.clock() + FINAL_SECONDS
                attempts = [await self._complete(worker + 1, node, read(key))]
                while not any(map(_succeeded, attempts)):  # an earlier attempt may have a late reply
                    if self.system.clock() > deadline:
                        text = f"a read failed for {FINAL_SECONDS:g} s: {attempts[-1]}"
                        raise ChaosViolation(FINAL_OPERATIONS, text)
                    node = next(next_nodes)
                    await asyncio.sleep(BACKOFF_SECONDS)
                    attempts.append(await self._complete(worker + 1, node, read(key)))

        await together(map(read_all, range(self.count)))

    def generate(self, worker: int = 0) -> Request | None:
        """Return a random request."""
        generator = self.plan.generator
        if generator.read is not None and self._random.random() < READ_SHARE:
            return generator.draw_read(self._source)
        return generator.write(self._source, worker)

    def check(self) -> Finding:
        """Check the history so far."""
        model = self.plan.generator.model
        if model == CasRegister.name:
            return check_registers(self.calls)
        if not self.calls:
            return Finding(model, Verdict(Validity.VALID, steps=0), operations=0)
        self._report = check_events(event_log(self.calls, self._header()), model, self.plan.model)
        return finding_of(self._report)

    def conclude(self, record: Record) -> None:
        """Add the operations, the history, its findings, and the report that pictures it to the record."""
        record.operations = [call.for_report(self.plan.workload) for call in self.calls]
        if self.calls and self.plan.generator.model != "echo":  # ``history check`` has no such model
            record.histories = {self.plan.generator.model: history_lines(self.calls, self._header())}
        finding = self.check()
        # A script has no clients of its own.
        outcome_findings = self._check_outcomes(ended_early="stopped" in record.facts) if self.count else []
        record.findings[:0] = [finding, *outcome_findings]
        record.report = self._report
        facts = {} if self._report is None else self._report.examined.facts
        has_isolation_levels = "satisfies" in facts
        if has_isolation_levels:
            record.facts["consistency"] = self.plan.consistency or STRICT
            record.facts["anomaly_types"] = facts["anomaly_types"]
            record.facts["undecided"] = facts["undecided"]

    async def _work(
        self,
        workers: int,
        nodes: Sequence[str],
        keep_going: Callable[[], bool],
        operate: Callable[[int, str], Awaitable[Outcome | None]],
        extra_workers: int = 0,
    ) -> None:
        """Run clients, which are dealt out to the nodes. ``operate`` gets a client's number and node."""
        run_client = partial(self.traffic.run_client, self._random, keep_going)
        await together(
            run_client(partial(operate, worker, node), self._pause, is_extra=worker > workers)
            for worker, node in zip(range(1, workers + extra_workers + 1), cycle(nodes))
        )

    async def _operate(self, worker: int, node: str) -> Outcome | None:
        """Send a request that fits the node's work. Return its outcome, or None if there is none."""
        generator, work = self.plan.generator, self.traffic.work_of(node)
        if work is Work.NONE:
            return None
        if work is Work.PROBE:
            return await self._send(worker, node, self._probe())
        if generator.read is None:  # a sequence waits for answers, so send what the workload has
            is_quiet = work is Work.READ and not self.traffic.is_directed
            return None if is_quiet else await self._send_any(worker, node)
        if work is Work.WRITE:
            return await self._write_once(worker, node)
        reads_back = work is Work.READ or self._random.random() < READ_BACK_SHARE
        if reads_back and (outcome := await self._read_back(worker, node, generator.read)):
            return outcome
        if work is Work.READ and self._avoids_missing_keys:
            return await self._read_existing_key(worker, node, generator.read)
        if work is Work.READ or self._only_reads(worker):
            return await self._send(worker, node, generator.draw_read(self._source))
        if self.system.clock() > self._next_write_once and self._random.random() < WRITE_ONCE_SHARE:
            return await self._write_once(worker, node)
        return await self._send_any(worker, node)

    @property
    def _avoids_missing_keys(self) -> bool:
        """Whether a sequence would wait in vain for the read of a missing register.

        Some nodes answer such a read with an error that has no code, and some never answer it.
        """
        if self._has_read_missing_key or self.plan.generator.put is None or not self.traffic.is_directed:
            return False
        return all(self._failed_reads[node] >= MISSING_KEY_ATTEMPTS for node in self.system.nodes)

    async def _read_existing_key(
        self, worker: int, node: str, read: Callable[[Key], Request]
    ) -> Outcome | None:
        """Read the key of the last acknowledged write. If there is none yet, write one."""
        for call in reversed(self.calls):
            if call.f == "write" and _succeeded(call):
                return await self._send(worker, node, read(call.key))
        return await self._write_once(worker, node)

    def _only_reads(self, worker: int) -> bool:
        """Return whether a client leaves out the writes of its usual work.

        Every second client of a node does, so that reads go on while writes hang. All do while a node is
        disabled, if more indeterminate writes would make the run inconclusive. The extra clients of a busy
        spell do so in just that case, with or without a fault.
        """
        system = self.system
        is_sparing = self.traffic.indeterminate_budget < 0 and not self.plan.availability
        if worker > self.count:
            return is_sparing
        if (worker - 1) // len(system.nodes) % 2 == 1:
            return True
        return is_sparing and bool(system.claims or system.cut_off)

    async def _write_once(self, worker: int, node: str) -> Outcome | None:
        """Write a key that is never written again, so that the loss of this write stays visible."""
        generator, source = self.plan.generator, self._source
        # A user who has raised --max-writes-per-key may have no further keys, so a usual one has to do.
        # Transactions number the values of such a key themselves.
        reuses_key = self.plan.mix.max_writes_per_key > Mix().max_writes_per_key
        if generator.put is None or (reuses_key and generator.model == RW_REGISTER):
            return await self._send(worker, node, generator.write(source, worker))
        known = [call for call in self._written_once if _succeeded(call)]
        if self.traffic.is_probing and known:  # instead, overwrite a value that the idle leader has
            return await self._send(worker, node, generator.put(known[-1].keys_written[0], source.unique()))
        self._next_write_once = self.system.clock() + WRITE_ONCE_SECONDS
        is_first = not self.traffic.sent[node]
        self.traffic.note_request(node, self._random)
        key = source.key() if reuses_key else source.fresh_key()
        call = await self._complete(worker, node, generator.put(key, source.unique()))
        # Of the writes that a leader gets while it is cut off, one is enough to show that it applies them.
        if _succeeded(call) or is_first:
            self._written_once.append(call)
        return call.outcome

    async def _read_back(self, worker: int, node: str, read: Callable[[Key], Request]) -> Outcome | None:
        """Read the newest key that was written once, and that this node has not served under this leader."""
        done = self.traffic.read_backs
        keys = [key for call in self._written_once for key in call.keys_written if (node, key) not in done]
        if not keys:
            return None
        # Many nodes pass reads on to their leader, so the keys that no node has served come first.
        served = {key for _, key in done}
        key = next((key for key in reversed(keys) if key not in served), keys[-1])
        done.add((node, key))
        outcome = await self._send(worker, node, read(key))
        if outcome is not Outcome.OK and not self._avoids_missing_keys:  # this key may be missing
            done.discard((node, key))
        return outcome

    async def _send_any(self, worker: int, node: str) -> Outcome | None:
        return await self._send(worker, node, self.generate(worker))

    async def _send(self, worker: int, node: str, request: Request | None) -> Outcome | None:
        if request is None:
            return None
        self.traffic.note_request(node, self._random)
        return (await self._complete(worker, node, request)).outcome

    async def _complete(self, worker: int, node: str, request: Request) -> C:
        """Make a call, and add it to ``_completed`` unless the client is cancelled first."""
        call = await self.call(worker, node, request)
        self._completed.append(call)
        if call.known_outcome is Outcome.UNKNOWN:
            self.traffic.unknown += 1
        if call.f == "read" and not _succeeded(call):
            self._failed_reads[node] += 1
        return call

    def _probe(self) -> Request | None:
        """Return a request that a stale node answers differently from a current one, or None for now."""
        generator, write = self.plan.generator, self._unknown_to_idle
        if write is None or generator.read is None:
            return None if self.traffic.probe == CAS else generator.draw_read(self._source)
        if self.traffic.probe != CAS:
            return generator.read(write.key)
        return {"type": CAS, "key": write.key, "from": write.written, "to": self._source.unique()}

    def _pause(self, random: Random, failures: int) -> float:
        """Return the seconds between two operations of a client."""
        return think_and_back_off(random, failures)

    def _process(self, worker: int) -> int:
        """Return a client's process number. As in Jepsen, an indeterminate operation retires it."""
        return worker + MAX_CLIENTS * self._generations[worker]

    def _note(self, call: C) -> None:
        """Count a successful operation, and remember the key's value for later cas requests."""
        self.traffic.note_success(call.node, call.sent, is_write=bool(call.keys_written))
        self._unchecked.add(call.key)
        if call.f == "read":
            self._source.seen[call.key] = call.output
            self._has_read_missing_key |= call.output is None
        elif call.f == "write" or (call.f == "cas" and call.output is True):
            self._source.seen[call.key] = call.written
        elif self.plan.generator.model == RW_REGISTER and not self._source.has_read_null:
            self._source.has_read_null = any(f == "r" and value is None for f, _key, value in call.output)
        if not self.traffic.is_probing:
            self._unknown_to_idle = None
        elif call.f == "write" and call.written not in self.plan.mix.repeated:
            self._unknown_to_idle = call

    def _header(self) -> dict[str, object]:
        claim: dict[str, object] = {"consistency": self.plan.consistency} if self.plan.consistency else {}
        if self.plan.generator.model == RW_REGISTER:
            claim["writes_follow_reads"] = True  # as Maelstrom assumes
        return {"model": self.plan.generator.model, **claim}

    def _check_outcomes(self, *, ended_early: bool) -> list[Finding]:
        """Check that each kind of operation has worked, and that enough operations have.

        A request that was in flight when the run ended does not count against the system.
        """
        count = len(self.calls)
        worked = {_kind(call) for call in self.calls if _had_effect(call)}
        # For each kind of operation, the error of its last call.
        errors = {_kind(call): call.error or "it always returned False" for call in self._completed}
        broken = [f"no {f} succeeded: {error}" for f, error in errors.items() if f not in worked]
        if broken and ended_early:
            broken = ["not checked, because the run ended early"]
        validity = Validity.UNKNOWN if broken else Validity.VALID
        found = [Finding(OPERATIONS, Verdict(validity, steps=0, reason="; ".join(broken)), count)]
        if self.plan.availability:
            found.append(self._check_availability())
        return found

    def _check_availability(self) -> Finding:
        """Check the share of successes among the completed calls that were sent within the run's time."""
        calls = [call for call in self._completed if call.sent < self.plan.seconds]
        succeeded, count = sum(map(_succeeded, calls)), len(calls)
        if succeeded >= self.plan.availability * count:
            return Finding(AVAILABILITY, Verdict(Validity.VALID, steps=0), count)
        text = f"{succeeded} of {count} operations succeeded, which is under {self.plan.availability:.1%}"
        return violation(AVAILABILITY, AVAILABILITY, text)._replace(operations=count)


def _succeeded(call: Call) -> bool:
    return call.outcome is Outcome.OK


def _had_effect(call: Call) -> bool:
    return _succeeded(call) and not (call.f in ("acquire", "release") and call.output is False)


def _kind(call: Call) -> str:
    return "txn that writes" if "txn" in call.request and call.keys_written else call.f
