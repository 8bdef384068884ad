"""The election workload: candidates, leaders and observers of one election (model ``election``)."""

import asyncio
from collections.abc import Callable, Hashable, Sequence
from random import Random
from typing import Any

from raftkv.client.errors import Refused
from raftkv.errors import ElectionNoLeader, ElectionNotLeader, RaftKvError
from raftkv.lab.checkers.etcd.election import ElectionRun, check_elections
from raftkv.lab.checkers.formats.runs_jsonl import write_elections
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.messages import clear, expect_type, revision_of, token_of
from raftkv.lab.workloads.port import (
    ChangeHistory,
    Finding,
    OperationWords,
    Port,
    WrongAnswer,
    left_nothing,
    outcome_of,
)
from raftkv.lab.workloads.record import (
    BaseWorkload,
    LeaseHolder,
    Request,
    seconds_in,
    unknown_operation,
    weighted,
)
from raftkv.schema.election import (
    CampaignRequest,
    CampaignResponse,
    LeaderKey,
    LeaderRequest,
    LeaderResponse,
    ProclaimRequest,
    ProclaimResponse,
    ResignRequest,
    ResignResponse,
)
from raftkv.schema.kv import KeyValue
from raftkv.schema.lease import LeaseKeepAliveRequest, LeaseKeepAliveResponse
from raftkv.text.values import plain

NAME = b"election"

MAX_TTL_SECONDS = 3

QUERY_SHARE = 0.3
"""The share of operations between two campaigns in which a client asks who leads."""


class ElectionClient(LeaseHolder):
    """One client: a candidate, a leader or an observer."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self._leads: LeaderKey | None = None

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        match words:
            case ("campaign", value, ttl):
                return await self._campaign(value.encode(), int(ttl), port)
            case ("proclaim", value):
                return await self._proclaim(value.encode(), port)
            case ("keep",):
                return await self._keep(port)
            case ("resign",):
                return await self._resign(port)
            case ("leader",):
                return await self._ask(port, ("leader", NAME), LeaderRequest(NAME), _led)
            case ("observe", seconds):
                return await self._observe(seconds_in(seconds), port)
        raise unknown_operation(words)

    async def _campaign(self, value: bytes, ttl: int, port: Port) -> Hashable:
        """Campaign, and verify the key once elected.

        As in etcd, a campaign also returns if its own key expired before it became the leader.
        """
        await self.run(("resign",), port)  # end any earlier candidacy
        begun = port.now()
        lease = await self.grant(ttl, port)
        # After an error, the campaign has definitely failed only if it left no key in the queue.
        self.invoke(("campaign", NAME, value), begun, definite=left_nothing)
        answer = expect_type(CampaignResponse, await port.call(CampaignRequest(NAME, lease, value)))
        leader = answer.leader
        if leader is None:
            raise WrongAnswer(f"elected without a key: {plain(answer)}")
        token = await token_of(port, leader.key)  # the key's create revision, or 0
        if token != leader.rev:
            return Outcome.UNKNOWN  # its key is gone or cannot be read, so it may never have led
        self._leads = leader
        return leader.key, leader.rev

    async def _proclaim(self, value: bytes, port: Port) -> Hashable:
        """Proclaim a value if this client believes that it leads, and stop believing so if it is refused."""
        if self._leads is None:
            return Outcome.FAIL
        leader = self._leads
        request, message = ("proclaim", NAME, leader.rev, value), ProclaimRequest(leader, value)
        if (output := await self._ask(port, request, message, _proclaimed)) == NOT_LEADER:
            self._leads = None
        return output

    async def _keep(self, port: Port) -> Outcome:
        """Renew the leader's lease. A TTL of 0 means that it has expired, and the leadership with it."""
        if self._leads is None:
            return Outcome.FAIL
        answer = await port.call(LeaseKeepAliveRequest(ID=self._leads.lease))
        if expect_type(LeaseKeepAliveResponse, answer).TTL <= 0:
            self._leads = None
        return Outcome.OK

    async def _resign(self, port: Port) -> Outcome:
        """Resign if this client leads, and revoke its leases in any case."""
        leader, self._leads = self._leads, None
        if leader is None:
            return await self.revoke(port)
        request, message = ("resign", NAME, leader.rev), ResignRequest(leader)
        self.complete(await self._ask(port, request, message, _resigned), port)
        await self.revoke(port)
        return Outcome.OK

    async def _ask(
        self, port: Port, request: Request, message: Any, read: Callable[[Any], Hashable]
    ) -> Hashable:
        """Record ``request`` in the history, send ``message``, and return ``read(response)`` as the output.

        Some errors, such as "not leader", are valid answers, and become an output too.
        """
        self.invoke(request)
        try:
            return read(await port.call(message))
        except RaftKvError as error:
            if (output := _output_for(error)) is None:
                raise
            return output

    async def _observe(self, seconds: float, port: Port) -> Hashable:
        """Observe the leaders for some seconds, and record them however the stream ends.

        If the stream did not open in time, the outcome is unknown.
        """
        seen, outcome = [], Outcome.UNKNOWN
        try:
            async with asyncio.timeout(seconds), port.observe(LeaderRequest(NAME)) as leaders:
                outcome = Outcome.OK
                async for answer in leaders:
                    seen.append(_kv(expect_type(LeaderResponse, answer).kv))
        except TimeoutError:
            pass
        except RaftKvError as error:
            if not seen:
                outcome = outcome_of(error)
        if outcome is not Outcome.OK:
            return outcome
        self.invoke(("observe", NAME))
        return tuple(seen)


NOT_LEADER = (0, False)
NO_LEADER = (0, None)


def _output_for(error: RaftKvError) -> tuple[Any, ...] | None:
    """Return the output that an error stands for, or None if it is a real failure."""
    text = str(error) if isinstance(error, Refused) else ""
    if isinstance(error, ElectionNotLeader) or text == "election: not leader":
        return NOT_LEADER
    if isinstance(error, ElectionNoLeader) or text == "election: no leader":
        return NO_LEADER
    return None


def _proclaimed(response: Any) -> tuple[Any, ...]:
    return revision_of(expect_type(ProclaimResponse, response)), True


def _resigned(response: Any) -> tuple[Any, ...]:
    return (revision_of(expect_type(ResignResponse, response)),)


def _led(response: Any) -> tuple[Any, ...]:
    return revision_of(response), _kv(expect_type(LeaderResponse, response).kv)


def _kv(kv: KeyValue | None) -> tuple[bytes, int, int, bytes]:
    if kv is None:
        raise WrongAnswer("a leader without a key")
    return kv.key, kv.create_revision, kv.mod_revision, kv.value


class ElectionWorkload(BaseWorkload[ElectionClient]):
    """Clients of one election. Two out of three are candidates, and the others observe."""

    name = "election"

    def __init__(self, clients: int, *, seconds: float = 1.0) -> None:
        super().__init__(clients, ElectionClient)
        self._seconds = seconds
        self._generated = 0
        self._operations_left: dict[int, int] = {}
        """Client -> the operations that remain after its campaign, before it campaigns again."""

    @staticmethod
    def generate(clients: int, random: Random) -> ElectionWorkload:
        """Create the workload with random parameters."""
        return ElectionWorkload(clients, seconds=random.choice((0.2, 1.0, 2.0)))

    def draw(self, random: Random, number: int) -> OperationWords:
        """Generate an operation. A candidate campaigns, proclaims a few times, then resigns or abandons."""
        self._generated += 1
        value = f"c{number}.{self._generated}"
        left = self._operations_left.get(number, 0)  # before its next campaign
        never_campaigns = number % 3 == 2
        if never_campaigns or (left == 0 and random.random() < QUERY_SHARE):
            if weighted(random, {"leader": 70, "observe": 30}) == "leader":
                return ("leader",)
            seconds = round(random.uniform(0.05, self._seconds), 3)
            return ("observe", f"{seconds:g}")
        if left == 0:
            self._operations_left[number] = random.randint(1, 5)
            return ("campaign", value, str(random.randint(1, MAX_TTL_SECONDS)))
        self._operations_left[number] = left - 1
        if left == 1:  # the last one
            return (weighted(random, {"resign": 80, "keep": 20}),)
        verb = weighted(random, {"keep": 25, "proclaim": 75})
        return (verb, value) if verb == "proclaim" else (verb,)

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        return ("leader",)

    async def prepare(self, port: Port) -> None:
        """Delete all candidates."""
        await clear(port, NAME.decode())

    def last_words(self, number: int) -> Sequence[OperationWords]:
        return [("resign",)]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        run = self._run(truth)
        return [Finding(self.name, check_elections(run), len(run.operations))]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        return {self.name: list(write_elections(self._run(truth)))}

    def _run(self, truth: ChangeHistory | None) -> ElectionRun:
        return ElectionRun(self.operations(), truth.changes if truth is not None else None)
