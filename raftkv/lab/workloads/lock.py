"""The lock workloads: a lock, and a key that only its holder writes (model ``lock``).

In the workload ``lock``, each write compares the holder's fencing token, the create revision of its lock key,
so a client whose lease has expired cannot write. In ``unfenced`` it does not: a client that pauses for longer
than its lease and then writes overwrites the next holder's value. No lock service can prevent that, so
``unfenced`` is expected to fail under pauses.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from math import inf, nextafter
from random import Random
from typing import Any, NamedTuple

from raftkv.lab.checkers.etcd.lock import LockRun, check_locks
from raftkv.lab.checkers.formats.runs_jsonl import write_locks
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.workloads.messages import (
    answers_of,
    clear,
    created_at,
    expect_type,
    found_in,
    get,
    put,
    revision_of,
    token_of,
    txn,
)
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port, left_nothing
from raftkv.lab.workloads.record import (
    BaseWorkload,
    LeaseHolder,
    read_first,
    seconds_in,
    unknown_operation,
    weighted,
)
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseKeepAliveResponse
from raftkv.schema.lock import LockRequest, LockResponse, UnlockRequest

MAX_TTL_SECONDS = 3

FENCED, UNFENCED = "lock", "unfenced"


UNSEEN = 0
"""Placeholder token for a lock key that was gone, or could not be read, after the acquire."""

HOLD_OPERATIONS, LONG_HOLD_OPERATIONS = 5, 15
"""The most operations after an acquire, without and with ``has_long_holds``."""

LONG_PAUSE_SHARE, LONG_HOLD_PAUSE_SHARE = 0.1, 0.03
"""The share of updates in which the holder may pause for long. Both give about as many pauses to a hold."""


class Held(NamedTuple):
    """A lock that this client believes it holds."""

    key: bytes
    token: int
    lease: int


class LockClient(LeaseHolder):
    """One client of the lock called ``name``, which protects the key ``NAME-data``."""

    def __init__(self, number: int, name: str) -> None:
        super().__init__(number)
        self._name = name
        self._lock = name.encode()
        self._held: Held | None = None

    @property
    def holds_lock(self) -> bool:
        """Whether this client believes that it holds the lock."""
        return self._held is not None

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        match words:
            case ("acquire", ttl):
                return await self._acquire(int(ttl), port)
            case ("update", value, seconds):
                return await self._update(value, seconds_in(seconds), port)
            case ("keep",):
                return await self._keep(port)
            case ("release",):
                return await self._release(port)
        raise unknown_operation(words)

    async def _acquire(self, ttl: int, port: Port) -> Hashable:
        """Acquire the lock, then read its key's create revision, which is the fencing token."""
        await self.run(("release",), port)  # give up any earlier lock and lease
        begun = port.now()
        lease = await self.grant(ttl, port)
        # After an error, the acquire has definitely failed only if it left no key in the queue.
        self.invoke(("acquire", self._lock), begun, definite=left_nothing)
        answer = expect_type(LockResponse, await port.call(LockRequest(name=self._lock, lease=lease)))
        token = await token_of(port, answer.key)
        output = (revision_of(answer), answer.key, token)
        if token != UNSEEN:  # otherwise the lock is already lost, and the change log supplies the token
            self._held = Held(answer.key, token, lease)
        return output

    async def _update(self, value: str, seconds: float, port: Port) -> Hashable:
        """Read the protected key, pause, and write it. With fencing, the write requires the lock's key."""
        held, key = self._held, f"{self._name}-data"
        if held is None:
            return Outcome.FAIL
        kv = found_in(await read_first(port, get(key)), key)
        seen = 0 if kv is None else kv.mod_revision
        await port.sleep(seconds)
        fence = [created_at(held.key, held.token)] if self._name == FENCED else []
        message = txn(fence, [put(key, value)])
        self.invoke(("update", self._lock, held.token, key.encode(), seen, value.encode()), begun=port.now())
        response = await port.call(message)
        succeeded, _answers = answers_of(message, response)
        if not succeeded:
            self._held = None
        return revision_of(response), succeeded

    async def _keep(self, port: Port) -> Hashable:
        """Renew the lease. If it has expired, record in the history that this client has lost the lock."""
        if (held := self._held) is None:
            return Outcome.FAIL
        answer = expect_type(LeaseKeepAliveResponse, await port.call(LeaseKeepAliveRequest(ID=held.lease)))
        if answer.TTL > 0:
            return Outcome.OK
        self._held = None
        self.invoke(("lost", self._lock, held.token), port.now())
        return ()  # the output of "lost"

    async def _release(self, port: Port) -> Outcome:
        """Release the lock, and revoke the lease so that the next client need not wait for it."""
        held, self._held = self._held, None
        if held is None:
            return await self.revoke(port)
        self.invoke(("release", self._lock, held.token))
        response = await port.call(UnlockRequest(key=held.key))
        self.complete((revision_of(response),), port)
        await self.revoke(port)
        return Outcome.OK


def _with_token(operation: Operation, tokens: Mapping[bytes, int]) -> Iterator[Operation]:
    """Yield an operation, and complete it if it is an acquire whose client never saw its fencing token.

    The token is the lock key's create revision, which ``tokens`` has from the change log. Such a client never
    used the lock, so a "lost" operation follows at once. If the change log lacks the key, the acquire is
    dropped.
    """
    output: Any = operation.output
    if operation.name != "acquire" or output is None:
        yield operation
        return
    revision, key, token = output
    if token != UNSEEN:
        yield operation
    elif key in tokens and operation.returned is not None:
        yield operation._replace(output=(revision, key, tokens[key]))
        just_after = nextafter(operation.returned, inf)
        _acquire, lock = operation.input
        lost = ("lost", lock, tokens[key])
        yield Operation(operation.process, call=just_after, returned=just_after, input=lost, output=())


class LockWorkload(BaseWorkload[LockClient]):
    """Clients that compete for one lock, which is named after the workload."""

    def __init__(self, clients: int, *, name: str = FENCED, max_pause_seconds: float = 0.5) -> None:
        super().__init__(clients, lambda number: LockClient(number, name))
        self.name = name
        self._max_pause_seconds = max_pause_seconds
        self.has_long_holds = False
        """If set, a holder does more, and a client without the lock moves on. Draw each operation in turn."""
        self._generated = 0
        self._operations_left: dict[int, int] = {}
        """Client -> the operations that remain after its acquire, before it acquires again."""

    @staticmethod
    def generate(clients: int, random: Random, name: str = FENCED) -> LockWorkload:
        """Create the workload with a random maximum pause, which may be longer than a lease."""
        return LockWorkload(
            clients, name=name, max_pause_seconds=random.choice((0.01, 0.1, MAX_TTL_SECONDS + 1.0))
        )

    def draw(self, random: Random, number: int) -> OperationWords:
        """Generate an operation. A client acquires, updates a few times, then releases or abandons."""
        self._generated += 1
        left = self._operations_left.get(number, 0)
        if self.has_long_holds and not any(one.number == number and one.holds_lock for one in self.sessions):
            left = min(left, 1)
        if left == 0:
            most = LONG_HOLD_OPERATIONS if self.has_long_holds else HOLD_OPERATIONS
            self._operations_left[number] = random.randint(1, most)
            return ("acquire", str(random.randint(1, MAX_TTL_SECONDS)))
        self._operations_left[number] = left - 1
        if left == 1:  # the last one
            return (weighted(random, {"release": 80, "keep": 20}),)
        if weighted(random, {"keep": 20, "update": 80}) == "keep":
            return ("keep",)
        may_pause_long = random.random() < (
            LONG_HOLD_PAUSE_SHARE if self.has_long_holds else LONG_PAUSE_SHARE
        )
        max_seconds = self._max_pause_seconds if may_pause_long else 0.01
        pause = round(random.uniform(0.0, max_seconds), 3)
        return ("update", f"c{number}.{self._generated}", f"{pause:g}")

    async def prepare(self, port: Port) -> None:
        """Delete the lock's keys."""
        await clear(port, self.name)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        return [("release",)]

    def _run(self, truth: ChangeHistory | None) -> LockRun:
        changes = truth.changes if truth is not None else ()
        tokens = {one.key: one.create_revision or one.revision for one in changes if one.value is not None}
        operations = [one for operation in self.operations() for one in _with_token(operation, tokens)]
        return LockRun(operations, fenced=self.name == FENCED, changes=None if truth is None else changes)

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        run = self._run(truth)
        return [Finding(FENCED, check_locks(run), len(run.operations))]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        return {FENCED: list(write_locks(self._run(truth)))}
