"""The lease workload: leases and the keys attached to them (model ``lease``).

Most leases are eventually abandoned and must expire. Clients delete only every second key, so the others can
only have disappeared with their lease, even if a delete was indeterminate.
"""

from collections.abc import Hashable, Sequence
from random import Random
from typing import Any

from raftkv.errors import RaftKvError
from raftkv.lab.checkers.etcd.lease import LeaseRun, check_leases, lease_of
from raftkv.lab.checkers.formats.runs_jsonl import write_leases
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.messages import clear, expect_type, found_in, get, put, revision_of
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port, no_lease
from raftkv.lab.workloads.record import (
    MAX_CLIENTS,
    BaseWorkload,
    Recorder,
    Request,
    seconds_in,
    unknown_operation,
    weighted,
)
from raftkv.schema.kv import DeleteRangeRequest, DeleteRangeResponse
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)

PREFIX = "t"

MAX_TTL_SECONDS = 4
"""The longest TTL that the workload generates."""

MAX_LEASE_TTL = 9_000_000_000
"""The longest TTL that etcd grants, in seconds."""

GRACE_SECONDS = 6.0
"""Seconds that a lease may outlive its TTL after all faults have ended."""

SLOW_CLOCK_FRACTION = 0.125
"""The further grace for each second of a TTL above ``MAX_TTL_SECONDS``: a healthy clock may be slow."""

CLIENTS_PER_KEY_SET = 8
"""The number of keys grows with each this many clients.

Otherwise no key would keep its lease until expiry.
"""

MAX_FINAL_QUERIES = 200
"""Approximate limit on the leases that are queried at the end of a run."""

REST_SECONDS = 2.0
"""Seconds per ``rest`` operation. Short rests keep the client from being reported as stuck."""

WEIGHTS = {"keepalive": 35, "put": 25, "get": 20, "ttl": 10, "delete": 5, "revoke": 5}
"""The operations of a client that has a lease, in percent."""

OWN_LEASE_SHARE = 0.85
"""The share of puts with the client's own lease. The others have any client's lease, or none."""


class LeaseClient(Recorder):
    """One client of the lease workload."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.rested_at: float | None = None

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        verb, *arguments = words
        if verb == "rest":  # the first rest marks the time from which there are no faults
            if self.rested_at is None:
                self.rested_at = port.now()
            await port.sleep(seconds_in(arguments[0]))
            return Outcome.OK
        request = _request(words)
        self.invoke(request)
        try:
            return _output(request, await port.call(_message(request)))
        except RaftKvError as error:
            if no_lease(error) and verb in NOT_FOUND:
                return NOT_FOUND[verb]  # "lease not found" is a valid answer, which the checker judges
            raise


NOT_FOUND: dict[str, tuple[int, ...]] = {"revoke": (0,), "put": (0,)}
"""The output that stands for "requested lease not found", by operation."""


def _request(words: OperationWords) -> Request:
    match words:
        case ("grant", lease, ttl):
            return ("grant", int(lease), int(ttl))
        case ("keepalive" | "revoke" as verb, lease):
            return (verb, int(lease))
        case ("ttl", lease):
            return ("timetolive", int(lease))
        case ("put", key, value, lease):
            return ("put", key.encode(), value.encode(), int(lease))
        case ("get" | "delete" as verb, key):
            return (verb, key.encode())
    raise unknown_operation(words)


def _message(request: Request) -> Any:
    match request:
        case ("grant", lease, ttl):
            return LeaseGrantRequest(TTL=ttl, ID=lease)
        case ("keepalive", lease):
            return LeaseKeepAliveRequest(ID=lease)
        case ("revoke", lease):
            return LeaseRevokeRequest(ID=lease)
        case ("timetolive", lease):
            return LeaseTimeToLiveRequest(ID=lease)
        case ("put", key, value, lease):
            return put(key.decode(), value.decode(), lease)
        case ("get", key):
            return get(key.decode())
    _delete, key = request
    return DeleteRangeRequest(key=key)


def _output(request: Request, response: Any) -> tuple[Any, ...]:
    """Convert a response to the model's output. Raises WrongAnswer."""
    revision = revision_of(response)
    match request:
        case ("grant", _, _):
            return revision, expect_type(LeaseGrantResponse, response).TTL
        case ("keepalive", _):
            return revision, expect_type(LeaseKeepAliveResponse, response).TTL
        case ("timetolive", _):
            answer = expect_type(LeaseTimeToLiveResponse, response)
            return revision, answer.TTL, answer.grantedTTL
        case ("get", key):
            kv = found_in(response, key.decode())
            return revision, None if kv is None else (kv.value, kv.mod_revision, kv.lease)
        case ("delete", _):
            return revision, expect_type(DeleteRangeResponse, response).deleted
    return (revision,)


class LeaseWorkload(BaseWorkload[LeaseClient]):
    """Clients that grant leases, keep some alive for a while, and attach keys to them.

    Keys start with ``t``. A lease id combines the operation's sequence number with the client's number.
    """

    name = "lease"

    def __init__(self, clients: int, *, keys: int = 6, keep_probability: float = 0.8) -> None:
        super().__init__(clients, LeaseClient)
        self._keys = [f"{PREFIX}{number}" for number in range(1, keys + 1)]
        self._keep_probability = keep_probability
        self._generated = 0
        self._held: dict[int, int] = {}  # each client's current lease

    @staticmethod
    def generate(clients: int, random: Random) -> LeaseWorkload:
        """Create the workload with random parameters."""
        keys = random.choice((2, 6)) * max(1, clients // CLIENTS_PER_KEY_SET)
        return LeaseWorkload(clients, keys=keys, keep_probability=random.choice((0.8, 0.9, 0.98)))

    def draw(self, random: Random, number: int) -> OperationWords:
        """Generate an operation. A client grants a lease, and uses it until it revokes or abandons it."""
        self._generated += 1
        lease, key = self._held.get(number), random.choice(self._keys)
        abandons = random.random() > self._keep_probability
        if lease is None or abandons:
            # A new id, which is unique and shows its client.
            lease = self._held[number] = MAX_CLIENTS * self._generated + number
            return ("grant", str(lease), str(random.randint(1, MAX_TTL_SECONDS)))
        verb = weighted(random, WEIGHTS)
        if verb in ("keepalive", "ttl"):
            return (verb, str(lease))
        if verb == "put":
            # The lease to attach the key to: usually its own, or else any client's, or 0 for none.
            holder = lease if random.random() < OWN_LEASE_SHARE else random.choice((0, *self._held.values()))
            return ("put", key, f"c{number}.{self._generated}", str(holder))
        if verb == "get":
            return ("get", key)
        if verb == "delete":
            may_delete = key in self._keys[1::2]  # the other keys disappear only with their lease
            return ("delete", key) if may_delete else ("get", key)
        del self._held[number]
        return ("revoke", str(lease))

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        return ("get", random.choice(self._keys))

    def draw_probe(self, random: Random, number: int, probe: str) -> OperationWords | None:
        """Read a key, or ask about any client's lease, which a cut-off leader may not know."""
        if self._held and weighted(random, {"ttl": 50, "get": 50}) == "ttl":
            return ("ttl", str(random.choice(list(self._held.values()))))
        return self.draw_read(random, number)

    async def prepare(self, port: Port) -> None:
        """Delete the workload's keys."""
        await clear(port, PREFIX)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        """Return the final operations: wait until every lease must have expired, then read keys and leases.

        Only the first client has any.
        """
        if not self.is_first(number):
            return []
        # The checker takes the first rest as the end of all faults, so forget any that a script made earlier.
        for session in self.sessions:
            session.rested_at = None
        rest_count = int((self._longest_ttl() + self._grace()) / REST_SECONDS) + 1
        rests: list[OperationWords] = [("rest", f"{REST_SECONDS:g}")] * rest_count
        reads: list[OperationWords] = [("get", key) for key in self._used()]
        leases = self._granted()
        stride = len(leases) // MAX_FINAL_QUERIES + 1  # of many leases, query an even sample
        queries: list[OperationWords] = [("ttl", str(lease)) for lease in leases[::stride]]
        return rests + reads + queries

    def _longest_ttl(self) -> int:
        """Return the longest TTL that was granted, or may have been."""
        longest = MAX_TTL_SECONDS
        for one in self.operations():
            match one.input:
                case ("grant", _, ttl) if ttl <= MAX_LEASE_TTL:
                    longest = max(longest, ttl)
        return longest

    def _grace(self) -> float:
        return GRACE_SECONDS + SLOW_CLOCK_FRACTION * (self._longest_ttl() - MAX_TTL_SECONDS)

    def _granted(self) -> list[int]:
        """Return the leases that were requested and not definitely revoked."""
        history = self.operations()
        revoked = {lease_of(one) for one in history if one.name == "revoke" and one.outcome is Outcome.OK}
        granted = (lease_of(one) for one in history if one.name == "grant")
        return [lease for lease in dict.fromkeys(granted) if lease not in revoked]

    def _used(self) -> list[str]:
        keys = (one.key for one in self.operations() if one.name in ("put", "get", "delete"))
        return [key.decode() for key in dict.fromkeys(keys)]

    def _run(self, truth: ChangeHistory | None) -> LeaseRun:
        """Return the input of the lease checker. ``truth`` is the store's change log, if it is known.

        The first final ``rest`` marks the end of all faults. ``grace`` and ``slack`` are the seconds by which
        a lease may expire late and early.
        """
        rested = [one.rested_at for one in self.sessions if one.rested_at is not None]
        return LeaseRun(
            self.operations(),
            changes=truth.changes if truth is not None else None,
            quiet_from=min(rested, default=None),
            grace=self._grace(),
            slack=truth.slack_for(self._longest_ttl()) if truth is not None else 0.0,
        )

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        run = self._run(truth)
        return [Finding(self.name, check_leases(run), len(run.operations))]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        return {self.name: list(write_leases(self._run(truth)))}
