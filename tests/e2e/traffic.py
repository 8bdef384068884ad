"""Clients that keep writing while members are killed, and record every attempt and its outcome.

Each client sends one request at a time to a random member. It puts a new key, deletes or reads one of its
own, or increments a shared counter by compare-and-swap and writes a receipt in the same txn. No request is
retried. Any result but status 200 is an unknown outcome, unless the connection was refused.
"""

import asyncio
import base64
from random import Random
from typing import Any, NamedTuple

import aiohttp

from tests.e2e.processes import Member, now, post

COUNTERS = 3
TIMEOUT_SECONDS = 12.0
"""Request timeout. It exceeds the member's own, which is 5 s plus two election timeouts."""

PAUSE_SECONDS = 0.002
KEPT_REVISIONS = 2000
SMALL, LARGE = 60, 16_000
"""Maximum bytes of padding in a value, to fill the log. One value in sixteen is large."""


class Attempt(NamedTuple):
    """One request. ``outcome`` is "acknowledged", "unknown" or "refused" (certainly not sent).

    ``kind`` is put, delete, raise (an increment), read or compact. ``revision`` is from the response's
    header, or 0 without a response. ``number`` is the value that "raise" wrote, or 0 if its comparison
    failed.
    """

    client: int
    kind: str
    key: str
    value: str
    outcome: str
    revision: int
    number: int
    started: float
    ended: float


class Clients:
    """All clients of a run. ``failures`` lists responses that were evidently wrong."""

    def __init__(self, members: list[Member], count: int, seed: int) -> None:
        self.attempts: list[Attempt] = []
        self.failures: list[str] = []
        self.compacted = 0
        self._members = members
        self._stopping = False
        self._count = count
        self._seed = seed

    async def run(self) -> None:
        """Run until ``stop`` is called."""
        timeout = aiohttp.ClientTimeout(total=TIMEOUT_SECONDS)
        async with aiohttp.ClientSession(timeout=timeout) as session, asyncio.TaskGroup() as tasks:
            for number in range(self._count):
                client = _Client(self, session, number, Random(f"{self._seed}-{number}"))
                tasks.create_task(self._work(client))
            tasks.create_task(self._compact(session))

    def stop(self) -> None:
        """Make every client stop after its current request."""
        self._stopping = True

    def acknowledged(self) -> int:
        """Count the acknowledged requests."""
        return sum(attempt.outcome == "acknowledged" for attempt in self.attempts)

    def pick(self, rng: Random) -> Member:
        return rng.choice(self._members)

    async def _work(self, client: "_Client") -> None:
        while not self._stopping:
            await client.step()
            await asyncio.sleep(PAUSE_SECONDS)

    async def _compact(self, session: aiohttp.ClientSession) -> None:
        """Compact old revisions periodically."""
        client = _Client(self, session, self._count, Random(self._seed))
        while not self._stopping:
            await asyncio.sleep(0.5)
            newest = max((attempt.revision for attempt in self.attempts), default=0)
            if newest - KEPT_REVISIONS > self.compacted:
                await client.compact(newest - KEPT_REVISIONS)


class _Client:
    """One client, which remembers the revisions of its own keys."""

    def __init__(self, clients: Clients, session: aiohttp.ClientSession, number: int, rng: Random) -> None:
        self._clients = clients
        self._session = session
        self._number = number
        self._rng = rng
        self._sequence = 0
        self._mine: dict[str, int] = {}

    async def step(self) -> None:
        self._sequence += 1
        action = self._rng.choices((self._put, self._delete, self._read, self._raise), (10, 3, 2, 3))[0]
        await action()

    async def compact(self, revision: int) -> None:
        answer = await self._send("compact", "", "", "/v3/kv/compaction", {"revision": str(revision)})
        if answer is not None:
            self._clients.compacted = max(self._clients.compacted, revision)

    async def _put(self) -> None:
        key = f"u/{self._number}/{self._sequence}"
        filling = LARGE if self._rng.random() < 1 / 16 else SMALL
        value = f"{key}:{'x' * self._rng.randrange(filling)}"
        answer = await self._send("put", key, value, "/v3/kv/put", {"key": b64(key), "value": b64(value)})
        if answer is not None:
            self._mine[key] = int(answer["header"]["revision"])

    async def _delete(self) -> None:
        if self._mine:
            key = self._rng.choice(list(self._mine))
            del self._mine[key]
            answer = await self._send("delete", key, "", "/v3/kv/deleterange", {"key": b64(key)})
            if answer is not None and answer.get("deleted") != "1":
                self._fail(f"{key} was acknowledged, and a delete of it removed {answer.get('deleted', 0)}")

    async def _read(self) -> None:
        if self._mine:
            key = self._rng.choice(list(self._mine))
            answer = await self._send("read", key, "", "/v3/kv/range", {"key": b64(key)})
            if answer is not None:
                found = [int(pair["mod_revision"]) for pair in answer.get("kvs", [])]
                if found != [self._mine[key]]:
                    self._fail(f"{key} was acknowledged at {self._mine[key]}, and a read found it at {found}")

    async def _raise(self) -> None:
        counter = f"r/{self._rng.randrange(COUNTERS)}"
        answer = await self._send("read", counter, "", "/v3/kv/range", {"key": b64(counter)})
        if answer is None:
            return
        pairs = answer.get("kvs", [])
        seen = int(pairs[0]["mod_revision"]) if pairs else 0
        number = int(base64.b64decode(pairs[0]["value"])) + 1 if pairs else 1
        receipt = f"c/{self._number}/{self._sequence}"
        body = {
            "compare": [{"key": b64(counter), "target": "MOD", "mod_revision": str(seen)}],
            "success": [_put_op(counter, str(number)), _put_op(receipt, f"{counter}:{number}")],
        }
        await self._send("raise", receipt, f"{counter}:{number}", "/v3/kv/txn", body, number=number)

    async def _send(
        self, kind: str, key: str, value: str, path: str, body: dict[str, Any], *, number: int = 0
    ) -> dict[str, Any] | None:
        """Send a request once and record the attempt; return the response if it succeeded."""
        member, started = self._clients.pick(self._rng), now()
        outcome, answer = "unknown", None
        try:
            status, fields = await post(self._session, member, path, body)
            if status == 200:
                outcome, answer = "acknowledged", fields
        except aiohttp.ClientConnectorError:
            outcome = "refused"
        except (aiohttp.ClientError, TimeoutError, ValueError):
            pass  # sent, but the outcome is unknown
        if kind == "raise" and answer is not None and not answer.get("succeeded"):
            number = 0
        revision = int(answer["header"]["revision"]) if answer is not None else 0
        self._clients.attempts.append(
            Attempt(self._number, kind, key, value, outcome, revision, number, started, now())
        )
        return answer

    def _fail(self, text: str) -> None:
        self._clients.failures.append(text)


def _put_op(key: str, value: str) -> dict[str, Any]:
    return {"request_put": {"key": b64(key), "value": b64(value)}}


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
