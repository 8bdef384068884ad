"""The kv workload: keys, revisions and transactions (model ``mvcc-kv``)."""

from collections import deque
from collections.abc import Hashable, Sequence
from random import Random
from typing import Any

from raftkv.lab.checkers.formats.history_jsonl import write_history
from raftkv.lab.checkers.formats.records import Records
from raftkv.lab.checkers.formats.runs_jsonl import prefix_end
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.linearizability.mvcc_kv import Kv, MvccKv, branch_of
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.workloads.kv_checks import PastRead, judge, with_others
from raftkv.lab.workloads.messages import clear, found_in, get, put, revision_of, txn, unchanged
from raftkv.lab.workloads.port import (
    CAS,
    DELETE,
    READ,
    ChangeHistory,
    Finding,
    OperationWords,
    Port,
    WrongAnswer,
)
from raftkv.lab.workloads.record import (
    BaseWorkload,
    Compactions,
    Recorder,
    Request,
    unknown_operation,
    weighted,
)
from raftkv.schema.kv import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseOp,
    TxnResponse,
)
from raftkv.text.values import plain

REMEMBERED = 5
"""``past`` reads at the revision that the client saw this many responses ago."""

KEYS = 6

PREFIX = "k"

UNUSED_KEY = "k0"

UNUSED_REVISION = 1
"""The revision of the empty store, which is no key's mod revision."""

SIZES = ("", "", "", "*100", "*900")
"""Padding for values. Large values fill the log, messages and disks sooner."""

STYLES = ("register", "mixed", "mixed")

WEIGHTS = {
    "register": {"get": 40, "past": 4, "cas": 34, "put": 22},
    "mixed": {
        "get": 40,
        "past": 4,
        "put": 21,
        "cas": 13,
        "delete": 7,
        "move": 8,
        "read all": 4,
        "compact": 3,
    },
}
"""The operations of each style, in percent. With only one key, a move becomes a read of all keys."""


def _range_of(keys: Sequence[str]) -> RangeRequest:
    """Return a range over all keys that start with the same letter as one of ``keys``, or one between."""
    return RangeRequest(key=min(keys)[0].encode(), range_end=prefix_end(max(keys)[0].encode()))


class Session(Recorder):
    """One client: its history, and the mod revision at which it last saw each key."""

    def __init__(self, number: int, compactions: Compactions) -> None:
        super().__init__(number)
        self._compactions = compactions
        self.seen: dict[str, int] = {}  # the mod revision at which it last saw each key
        self._revision = 1  # the highest that it has seen
        self._revisions = deque([1], maxlen=REMEMBERED)  # that revision after each recent response
        self.past: list[PastRead] = []  # the results of its reads at older revisions

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        verb, *arguments = words
        if verb == "compact":  # not recorded, because it must not change any response
            return await self._compactions.compact(port, self._revision)
        if verb == "past":
            return await self._read_past(arguments[0], port)
        request = self._request(words)
        self.invoke(request)
        if verb == "list":  # sent as one range, but recorded as a txn of gets
            response = as_txn(words, await port.call(_range_of(arguments)))
        else:
            response = await port.call(to_message(request))
        if not fits(request, response):
            raise WrongAnswer(f"{plain(words)} was answered with {plain(response)}")
        revision, result = revision_of(response), result_of(request, response)
        self._revision = max(self._revision, revision)
        self._revisions.append(self._revision)
        self._learn(request, revision, result)
        return revision, result

    async def _read_past(self, key: str, port: Port) -> Outcome:
        """Read a key at an older revision. The model has only the current state, so this is kept apart."""
        revision = self._revisions[0]  # the oldest that is remembered
        kv = found_in(await port.call(RangeRequest(key=key.encode(), revision=revision)), key)
        self.past.append(PastRead(revision, key, None if kv is None else kv.value.decode()))
        return Outcome.OK

    def _request(self, words: OperationWords) -> Request:
        """Convert an operation's words to a request of the model. Raises ConfigError."""
        match words:
            case ("get" | "delete", _):
                return words
            case ("put", key, value):
                return ("put", key, filled(value))
            case ("cas", key, value):
                compares = (self._as_seen(key),)
                return _txn(compares, then=[("put", key, filled(value))], orelse=[("get", key)])
            case ("refused-cas", key):
                never_holds = ((key, UNUSED_REVISION),)
                return _txn(never_holds, then=[("put", key, "refused")], orelse=[("get", key)])
            case ("move", source, target, value) if source != target:
                compares = (self._as_seen(source),)
                move = [("delete", source), ("put", target, filled(value))]
                return _txn(compares, then=move, orelse=[("get", source), ("get", target)])
            case ("scan" | "list", *keys) if keys:
                return _txn(compares=(), then=[("get", key) for key in keys], orelse=[])
        raise unknown_operation(words)

    def _as_seen(self, key: str) -> tuple[str, int]:
        """Return a compare that holds if a key has not changed since this client saw it."""
        return key, self.seen.get(key, 0)

    def _learn(self, request: Request, revision: int, result: Any) -> None:
        """Remember the mod revisions that the result of a request reveals. An absent key has 0."""
        match request:
            case ("get", key):
                self.seen[key] = 0 if result is None else result.mod_revision
            case ("put", key, _):
                self.seen[key] = revision
            case ("delete", key):
                self.seen[key] = 0
            case ("txn", _, _, _):
                succeeded, results = result
                for part, part_result in zip(branch_of(request, succeeded=succeeded), results, strict=True):
                    self._learn(part, revision, part_result)


def _txn(compares: Sequence[tuple[str, int]], then: Sequence[Request], orelse: Sequence[Request]) -> Request:
    return ("txn", tuple(compares), tuple(then), tuple(orelse))


class KvWorkload(BaseWorkload[Session]):
    """Clients that share a few keys, and the key ``probe``, which is written at the end.

    ``prefix`` is the prefix of the workload's keys; with "", it owns only ``probe``. ``alone`` means that no
    other client writes to the store, so every change must come from this workload. ``style`` is one of
    ``STYLES``: register operations only, or also deletes, txns and compactions. ``size`` is one of ``SIZES``.
    """

    name = "kv"
    probes: Sequence[str] = (READ, CAS, DELETE)

    def __init__(
        self,
        clients: int,
        *,
        keys: Sequence[str] = (),
        style: str = "mixed",
        size: str = "",
        probe: str = "probe",
        prefix: str = PREFIX,
        alone: bool = False,
        compactions: Compactions | None = None,
    ) -> None:
        """Create a workload on ``keys``. ``probe`` is an extra key that is written at the end of a run.

        ``style`` selects the mix of operations, and ``size`` pads the values, as in "*900". The checks cover
        the keys with ``prefix``, or all keys if the workload is ``alone`` in the store.
        """
        known = compactions or Compactions()
        super().__init__(clients, lambda number: Session(number, known))
        self._keys = list(keys)
        self._style, self._size, self._probe, self._alone = style, size, probe, alone
        self._prefix = prefix
        self._generated = 0
        self._initial_revision = 1

    @staticmethod
    def generate(clients: int, random: Random, compactions: Compactions | None = None) -> KvWorkload:
        """Create the workload with random parameters."""
        size, style, keys = random.choice(SIZES), random.choice(STYLES), key_names(random.randint(1, KEYS))
        return KvWorkload(clients, keys=keys, style=style, size=size, compactions=compactions)

    def draw(self, random: Random, number: int) -> OperationWords:
        """Generate client ``number``'s next operation. Each value is unique, such as ``c3.17``."""
        value = f"c{number}.{self._generated}{self._size}"  # a size such as "*900" pads it
        self._generated += 1
        key = random.choice(self._keys)
        verb = weighted(random, WEIGHTS[self._style])
        if verb in ("get", "past", "delete"):
            return (verb, key)
        if verb in ("put", "cas"):
            return (verb, key, value)
        if verb == "compact":
            return (verb,)
        if verb == "move" and len(self._keys) > 1:
            return (verb, key, random.choice([other for other in self._keys if other != key]), value)
        return (weighted(random, {"scan": 50, "list": 50}), *self._keys)  # "read all", or a move with one key

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        if weighted(random, {"get": 90, "list": 10}) == "get":
            return ("get", random.choice(self._keys))
        return ("list", *self._keys)

    def draw_probe(self, random: Random, number: int, probe: str) -> OperationWords | None:
        """Generate a request that changes nothing, to see whether a cut-off leader answers from stale state.

        ``probe`` selects a compare-and-set that cannot succeed, a delete of an absent key, or a read.
        """
        if probe == CAS:
            return ("refused-cas", random.choice(self._keys))
        if probe == DELETE:
            return ("delete", UNUSED_KEY)  # the revision in the response shows whether it is stale
        return self.draw_read(random, number)

    async def prepare(self, port: Port) -> None:
        """Delete the workload's keys."""
        await clear(port, self._probe)
        self._initial_revision = await clear(port, PREFIX)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        """Return a client's final operations: write the extra key ``_probe``, then read it and all others."""
        seen = (key for session in self.sessions for key in session.seen if key.startswith(PREFIX))
        keys = dict.fromkeys((*self._keys, *seen))
        read = "scan" if len(keys) <= KEYS else "list"  # a txn cannot hold any number of reads
        return [("put", self._probe, f"p{number}"), (read, *keys, self._probe)]

    def _owns(self, key: str) -> bool:
        own = bool(self._prefix) and key.startswith(self._prefix)
        return self._alone or own or key == self._probe

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        history = self.operations()
        past = [one for session in self.sessions for one in session.past]
        verdict = judge(history, past, truth, self._owns, self._initial_revision)
        records = None
        if verdict.validity is Validity.INVALID:
            whole = with_others(history, truth, self._owns, self._initial_revision)
            records = Records.of(whole, initial_revision=self._initial_revision)
        return [Finding(MvccKv.name, verdict, len(history), records)]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        history = with_others(self.operations(), truth, self._owns, self._initial_revision)
        return {MvccKv.name: list(write_history(history, MvccKv(self._initial_revision)))}


def key_names(count: int) -> list[str]:
    """Return the names of ``count`` keys."""
    return [f"k{number}" for number in range(1, count + 1)]


# ---------------------------------------------------------------- requests and responses


def as_txn(words: tuple[str, ...], response: Any) -> TxnResponse:
    """Convert the response to a range of all keys into the response to a txn of gets. Raises WrongAnswer."""
    if type(response) is not RangeResponse:
        raise WrongAnswer(f"{plain(words)} was answered with {plain(response)}")
    found = {kv.key: kv for kv in response.kvs}
    if list(found) != sorted(found) or response.count != len(response.kvs) or response.more:
        raise WrongAnswer(
            f"{plain(words)}: keys {plain(list(found))}, count {response.count}, more {plain(response.more)}"
        )
    _verb, *keys = words
    answers = (found.get(key.encode()) for key in keys)
    ranges = [RangeResponse(kvs=[kv] if kv is not None else []) for kv in answers]
    return TxnResponse(
        header=response.header,
        succeeded=True,
        responses=[ResponseOp(response_range=one) for one in ranges],
    )


def filled(value: str) -> str:
    """Expand ``V*900`` to V padded to 900 characters."""
    text, star, size = value.partition("*")
    return text.ljust(int(size), ".") if star else value


def to_message(request: Request) -> Any:
    """Convert a request of the model to an API request."""
    match request:
        case ("txn", compares, then, orelse):
            return txn(
                [unchanged(key, mod_revision) for key, mod_revision in compares],
                then=[to_message(part) for part in then],
                orelse=[to_message(part) for part in orelse],
            )
        case ("get", key):
            return get(key)
        case ("put", key, value):
            return put(key, value)
        case ("delete", key):
            return DeleteRangeRequest(key=key.encode())
    raise AssertionError(f"not a request of the model: {request}")


_RESPONSES: dict[str, type] = {
    "get": RangeResponse,
    "put": PutResponse,
    "delete": DeleteRangeResponse,
    "txn": TxnResponse,
}


def fits(request: Request, response: Any) -> bool:
    """Return whether a response has the shape that the request calls for, including a txn's branch."""
    name, *_arguments = request
    if type(response) is not _RESPONSES[name]:
        return False
    if not isinstance(response, TxnResponse):
        return True
    branch, answers = branch_of(request, succeeded=response.succeeded), _answers_in(response)
    return len(answers) == len(branch) and all(map(fits, branch, answers, strict=True))


def _answers_in(response: TxnResponse) -> list[Any]:
    """Return the response to each request that a txn executed."""
    return [one.response_range or one.response_put or one.response_delete_range for one in response.responses]


def result_of(request: Request, response: Any) -> Any:
    """Convert an API response to the model's result."""
    match request:
        case ("get", _):
            return _kv(response.kvs[0]) if response.kvs else None
        case ("put", _, _):
            return None
        case ("delete", _):
            return response.deleted
    branch = branch_of(request, succeeded=response.succeeded)
    results = tuple(
        result_of(part, answer) for part, answer in zip(branch, _answers_in(response), strict=True)
    )
    return (response.succeeded, results)


def _kv(found: KeyValue) -> Kv:
    return Kv(found.value.decode(), found.create_revision, found.mod_revision, found.version)
