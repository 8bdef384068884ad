"""Proxies through which the grader uses objects in the sandboxed submission.

The supervisor and the worker run the same scripts, so requests are never sent. The worker executes each call
and streams the response, and the supervisor's identical call consumes that response.

The module has three parts: generic proxies (``RemoteObject``), the delta encoding of a core's status, and the
two ends of a remote core (``CoreEndpoint`` in the worker, ``RemoteCore`` in both).
"""

import re
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum
from functools import cache, partial
from itertools import compress
from operator import ne
from random import Random
from typing import Any, NamedTuple, Protocol

from raftkv.classroom.claims import CONTRACT, Claim
from raftkv.classroom.core_stage import as_claims
from raftkv.classroom.grading.codec import unpack
from raftkv.classroom.script import Broken
from raftkv.classroom.spec.states import common_prefix
from raftkv.errors import MemberRemoved, ProposalDropped, RaftKvError
from raftkv.lab.cores.wrapper import CoreWrapper
from raftkv.lab.rafttest.cluster import ELECTION_TICKS, LongestTimeouts
from raftkv.raft import Entry, HardState, Part, Ready, Status
from raftkv.raft.log import RaftLog
from raftkv.raft.types import LogView
from raftkv.trace import Emit, Event

STOPPED = Claim("stopped", CONTRACT, "An answer does only what the grader's sandbox allows.")
"""The failure of an answer about which the grader cannot decide."""

MALFORMED = "it has produced a value that the grader cannot read"
EXERCISES = "raftkv.classroom.exercises."

MAX_TEXT_CHARACTERS = 400
"""Characters kept of each string in a failure from the sandbox. The rest is truncated."""

ADDRESS = re.compile(r" at 0x[0-9a-f]+")
"""Matches the memory address in a ``repr``, which differs between runs."""

MODULE_FILE = re.compile(r"(?<=') \(/[^']{1,400}\.(py|so)\)")
"""Matches the file that an ImportError names, which is in a temporary directory or the grader's Python."""

MAX_KEPT_BYTES, MAX_KEPT_RESPONSES = 1000, 20_000
"""Limits of ``_decoded``. A longer response is not kept, and too many empty it."""

_decoded: dict[bytes, tuple[Any, ...]] = {}
"""Responses by their encoding. Most of them recur, within one answer and across a class."""


def can_be_raised(kind: type[BaseException]) -> bool:
    """Return whether a student's method may raise this type: an exercise's exception or a raftkv error."""
    return kind.__module__.startswith(EXERCISES) or issubclass(kind, RaftKvError)


# ---------------------------------------------------------------- generic proxies


@cache
def _needs_handle(kind: Any) -> bool:
    return kind.__module__.startswith(EXERCISES) and not issubclass(kind, tuple | Enum)


class Handles:
    """Registry of the harness objects that are passed to the student's code, which may call their methods.

    Both processes register the same objects in the same order, so a number identifies each. The worker
    reports a call and executes it immediately; the supervisor executes it when it reads the report. Only
    public methods can be called.
    """

    def __init__(self) -> None:
        self._objects: list[Any] = []
        self._numbers: dict[int, int] = {}  # by id(); ``_objects`` keeps the ids in use

    def register(self, argument: Any) -> int | None:
        """Register an argument and return its handle, or None if it is a plain value."""
        kind: Any = type(argument)
        if not _needs_handle(kind):
            return None
        if id(argument) not in self._numbers:
            self._numbers[id(argument)] = len(self._objects)
            self._objects.append(argument)
        return self._numbers[id(argument)]

    def call(self, number: int, method: str, arguments: tuple[Any, ...]) -> None:
        """Repeat on the grader's object ``number`` a call that the student's code made in the sandbox.

        An exception that the exercise defines, or a raftkv error, is ignored: the student's code got it there
        too.
        """
        if method.startswith("_"):
            raise Broken(STOPPED, MALFORMED)
        try:
            getattr(self._objects[number], method)(*arguments)
        except BaseException as error:
            if not can_be_raised(type(error)):
                raise


class Channel(Protocol):
    """The source of responses for a ``RemoteObject``."""

    released: list[int]
    """Numbers of the remote objects whose proxies were garbage-collected."""

    is_traced: bool
    """Whether the worker looks for impure calls, as ``learn check`` does in some of its cases."""

    def ask(self, verb: str, number: int, *rest: Any) -> Any:
        """Run a request on object ``number``. Raises Broken for a failure or a malformed response."""


def decode_response(data: bytes) -> tuple[Any, ...]:
    """Decode a response into a tuple of its kind and its fields. Raises Broken if it is malformed."""
    if (known := _decoded.get(data)) is not None:
        return known
    try:
        response = unpack(data)
    except Exception as error:
        raise Broken(STOPPED, MALFORMED) from error
    if type(response) is not tuple or not response:
        raise Broken(STOPPED, MALFORMED)
    if len(data) <= MAX_KEPT_BYTES:
        if len(_decoded) == MAX_KEPT_RESPONSES:
            _decoded.clear()
        with suppress(TypeError):
            hash(response)  # only an immutable value can be shared
            _decoded[data] = response
    return response


def value_of(response: tuple[Any, ...]) -> Any:
    """Return the value of a response, or raise the error that it reports."""
    if len(response) == 2 and response[0] == "ok":
        return response[1]
    kind, *rest = response
    match kind, rest:
        case "wrong", [str(), str(), str(), str(), str()]:
            texts = (MODULE_FILE.sub("", ADDRESS.sub("", one))[:MAX_TEXT_CHARACTERS] for one in rest)
            name, section, text, detail, place = texts
            raise Broken(Claim(name, section, text), detail.removesuffix("."), place)
        case "raised", [str(name), str(text)]:
            raise _raised(name, text)
    raise Broken(STOPPED, MALFORMED)


def _raised(name: str, text: str) -> BaseException:
    """Rebuild an exception from the sandbox. Return Broken if its type is not an allowed one."""
    module, _, kind = name.partition(":")
    found = getattr(sys.modules.get(module), kind, None)
    if not isinstance(found, type) or not issubclass(found, BaseException) or not can_be_raised(found):
        return Broken(STOPPED, MALFORMED)
    # Skip ``__init__``, whose parameters differ from type to type.
    error = found.__new__(found)
    error.args = (text,)
    return error


class RemoteObject:
    """Proxy for an object in the sandbox. It forwards calls, attribute reads and attribute writes."""

    def __init__(self, channel: Channel, number: int) -> None:
        vars(self).update(_channel=channel, _number=number, _methods={})

    def __del__(self) -> None:
        self._channel.released.append(self._number)

    def __call__(self, *arguments: Any) -> "RemoteObject":
        """Instantiate the remote class and return a proxy for the instance."""
        return RemoteObject(self._channel, self._channel.ask("make", self._number, *arguments))

    def __getattr__(self, name: str) -> Any:
        """Return a remote attribute's value, or for a method a function that calls it. Methods are cached."""
        if name in self._methods:
            return self._methods[name]
        is_method, value = self._channel.ask("get", self._number, name)
        if not is_method:
            return value
        call: Callable[..., Any] = partial(self._channel.ask, "call", self._number, name)
        self._methods[name] = call
        return call

    def __setattr__(self, name: str, value: Any) -> None:
        self._channel.ask("set", self._number, name, value)


# ---------------------------------------------------------------- status deltas

LOG_FIELD = Status._fields.index("log")
PEERS_FIELD = Status._fields.index("peers")
"""Only the election timer follows it. That changes on every tick and no check reads it, so it is not sent."""

UNKNOWN = object()
"""Sentinel for a field that has not been sent yet."""


class LogChange(NamedTuple):
    """Change to a log since the last delta: the first ``same`` entries are kept and ``entries`` follow."""

    base_index: int
    base_term: int
    same: int
    entries: tuple[Entry, ...]


StatusDelta = tuple[tuple[tuple[int, Any], ...], LogChange | None]
"""The changed status fields by position, and the change to the log or None."""

NO_CHANGE: StatusDelta = (), None


class StatusEncoder:
    """Encodes each status of a core as a delta from the previous one."""

    def __init__(self) -> None:
        self._status: list[Any] = [UNKNOWN] * len(Status._fields)
        self._first_index = 0
        self._entries: list[Entry] = []

    def encode(self, status: Status) -> StatusDelta:
        """Return the delta from the previous status."""
        log_change = self._log_change(status.log)
        fields: list[Any] = list(status)
        fields[LOG_FIELD] = None  # it is sent as ``log_change``
        fields[PEERS_FIELD] = dict(status.peers)  # a copy, to compare with the next one
        fields[PEERS_FIELD + 1 :] = [(0, 0)]  # a constant election timer, which no check reads
        different = tuple(compress(enumerate(fields), map(ne, fields, self._status, strict=False)))
        self._status = fields
        return different, log_change

    def _log_change(self, log: LogView) -> LogChange | None:
        """Return how the log differs from that of the previous status, or None if it does not."""
        first, entries = log.first_index, log.slice(log.first_index, log.last_index)
        if first == self._first_index and entries == self._entries:
            return None
        known = self._entries if first == self._first_index else []  # after a compaction, send all entries
        same = common_prefix(known, entries)
        self._first_index, self._entries = first, entries
        return LogChange(
            base_index=first - 1, base_term=log.term(first - 1) or 0, same=same, entries=tuple(entries[same:])
        )


class StatusDecoder:
    """Rebuilds a core's ``status`` from deltas."""

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self._fields: list[Any] = [None] * len(Status._fields)
        self._fields[LOG_FIELD] = RaftLog()
        self.status = Status._make(self._fields)

    def decode(self, delta: StatusDelta) -> None:
        """Update ``status`` from the next delta."""
        fields, change = delta
        for position, value in fields:
            if position != LOG_FIELD:  # that field is a placeholder; the log comes as ``change``
                self._fields[position] = value
        if change is not None:
            self._fields[LOG_FIELD] = self._changed(change)
        self.status = Status._make(self._fields)

    def _changed(self, change: LogChange) -> RaftLog:
        del self._entries[change.same :]
        self._entries += change.entries
        return RaftLog(self._entries, change.base_index, change.base_term)


# ---------------------------------------------------------------- remote cores


class CallResult(NamedTuple):
    """The result of one call of a core, with everything that the host reads afterwards.

    ``ready`` holds the pending effects, up to the first whose entries must be applied before the next.
    ``refusal`` is the error text if the call was refused, and ``removed`` is true if the error was
    ``MemberRemoved``.
    """

    refusal: str | None
    removed: bool
    events: tuple[Event, ...]
    ready: tuple[Ready | None, ...]
    delta: StatusDelta


class CoreEndpoint:
    """The worker's wrapper around a student's core. It returns a ``CallResult`` for each call."""

    def __init__(
        self,
        make: Any,
        rngs: dict[int, Random],
        rng_state: tuple[int, tuple[Any, ...] | None],
        disk: tuple[int, tuple[Entry, ...], HardState],
        options: dict[str, Any],
    ) -> None:
        """Create the core with ``make``, from the id, entries and hard state in ``disk``.

        The cores of a cluster share a random generator, which the first of them adds to ``rngs``.
        ``rng_state`` is its number there, and its initial state; None stands for ``LongestTimeouts``, which
        is not random.
        """
        number, state = rng_state
        if number not in rngs:
            rngs[number] = LongestTimeouts() if state is None else Random()
            if state is not None:
                rngs[number].setstate(state)
        self._events: list[Event] = []
        self._encoder = StatusEncoder()
        with as_claims():
            self._core = make(
                *disk,
                rng=rngs[number],
                election_ticks=ELECTION_TICKS,
                emit=self._events.append,
                **options,
            )

    def call(self, method: str, *arguments: Any) -> CallResult:
        """Call one method of ``Consensus``, and collect the resulting events, effects and status."""
        refusal, removed = None, False
        try:
            try:
                if method != "ready":  # ``_gather`` calls that one
                    getattr(self._core, method)(*arguments)
            except (ProposalDropped, MemberRemoved) as error:
                refusal, removed = str(error), isinstance(error, MemberRemoved)
            ready = () if removed else tuple(self._gather())
            delta = self._encoder.encode(self._core.status())
        except Exception:
            with as_claims():  # entering it for every call would be slow
                raise
        events = tuple(self._events)
        self._events.clear()
        return CallResult(refusal, removed, events, ready, delta)

    def tune(self, name: str, value: Any) -> None:
        """Set an attribute of the core, as an exercise may do before a run."""
        setattr(self._core, name, value)

    def _gather(self) -> list[Ready | None]:
        """Call the core's ``ready`` repeatedly, and return all results, including a final None.

        Stop early at committed entries, because the host must apply them before it calls ``ready`` again.
        """
        found: list[Ready | None] = []
        while True:
            ready = self._core.ready()
            found.append(ready)
            if ready is None or ready.committed:
                return found


class RemoteCoreFactory:
    """Factory of cores in the sandbox; see ``CoreMaker``. ``parts`` are the features to test."""

    def __init__(self, code: RemoteObject, parts: frozenset[Part]) -> None:
        self._code = code
        self.parts = parts
        self._rng: Random | None = None
        self._number = 0

    def __call__(
        self,
        node_id: int,
        entries: Sequence[Entry],
        hard_state: HardState,
        *,
        rng: Random,
        election_ticks: int,
        emit: Emit,
        **options: Any,
    ) -> "RemoteCore":
        """Create a member's core. All cores of a cluster share one random generator in the sandbox."""
        # Each new generator gets a number, and only its first core carries its state. ``LongestTimeouts`` has
        # no state.
        state = None
        if rng is not self._rng:
            self._rng, self._number = rng, self._number + 1
            state = None if isinstance(rng, LongestTimeouts) else rng.getstate()
        disk = node_id, tuple(entries), hard_state
        return RemoteCore(self._code((self._number, state), disk, options), self.parts, emit)


class RemoteCore(CoreWrapper):
    """Proxy for one core in the sandbox. Implements ``raftkv.raft.Consensus``.

    Each response carries everything that the harness reads next, so ``status`` needs no request.
    """

    def __init__(self, remote: RemoteObject, parts: frozenset[Part], emit: Emit) -> None:
        self.parts = parts  # type: ignore[misc]  # those of the core inside
        self._remote, self._emit = remote, emit
        self._ready: deque[Ready | None] = deque()
        self._decoder = StatusDecoder()
        self._call("ready")  # fetch the initial status and effects

    def __setattr__(self, name: str, value: Any) -> None:
        if name.startswith("_") or name == "parts":
            super().__setattr__(name, value)
        else:
            self._remote.tune(name, value)

    def _call(self, method: str, *arguments: Any) -> None:
        """Call a method in the sandbox, and take over its status, events, effects and refusal."""
        result = self._remote.call(method, *arguments)
        if not isinstance(result, CallResult):
            raise TypeError("the response is not a CallResult")
        if result.delta != NO_CHANGE:
            self._decoder.decode(result.delta)
        for event in result.events:
            self._emit(event)
        while None in self._ready:  # "nothing is ready" held only before this call
            self._ready.remove(None)
        self._ready += result.ready
        if result.refusal is not None:
            raise MemberRemoved(result.refusal) if result.removed else ProposalDropped(result.refusal)

    def status(self) -> Status:
        return self._decoder.status

    def ready(self) -> Ready | None:
        if not self._ready:
            self._call("ready")
        return self._ready.popleft()
