"""Draws the operations of the workloads ``api`` and ``sessions`` from the schema.

Every field of a request is a candidate, so a new field is drawn without a change here. Values come from small
pools, so that requests meet each other's keys, leases and revisions. Each seed has its own mix of requests
and fields (swarm testing). The number of sessions does not depend on the request rate.

Operations are drawn as the words of a script (see ``text``), where ``@`` is the latest revision. A value that
is repeated among the choices of a draw is that much more likely.
"""

import sys
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, product
from operator import itemgetter
from random import Random
from typing import Any

from raftkv.lab.sim.api.model import outcome, validate
from raftkv.lab.sim.api.store_model import COMPARED_FIELDS
from raftkv.lab.sim.api.text import REQUESTS, parse_request, specs_of
from raftkv.lab.sim.scenario import Operation
from raftkv.lab.workloads.lease import MAX_LEASE_TTL
from raftkv.lab.workloads.port import OperationWords
from raftkv.schema.base import FieldSpec, Kind
from raftkv.schema.election import LeaderKey
from raftkv.schema.kv import Compare, CompareTarget, PutRequest, RangeRequest, RequestOp

API, SESSIONS = "api", "sessions"
API_WORKLOADS = (API, SESSIONS)

KEYS = ("a", "b", "c", "a%00", "ab", "d", "b%ff", "%ff", "e", "f", "g", "h")
"""The keys, of which a seed uses the first few. Some are neighbours in byte order."""

USERS = ("root", "ann", "bob")
ROLES = ("r1", "r2", "root")

QUEUE_KEYS = ("a/1", "b/1", "b/2")
"""The keys of drawn elections. No other request names them, so two equal entries have equal calls."""

ODD_STRINGS = {
    "password": ("p" * 73, "p\N{REPLACEMENT CHARACTER}"),
    "hashedPassword": ("p2",),
    "version": ("3.5", "three"),
}
"""Strings that a member must refuse, by field. Any other field then names something that does not exist."""

ECHO_SHARES = (0.0, 0.3, 0.6)
"""Choices for the probability that a key, a lease, a name or a revision is the one that was drawn last."""

WEIGHTS = {
    "range": 20, "put": 25, "delete": 5, "txn": 25, "compact": 2,
    "grant": 5, "revoke": 1.5, "keepalive": 2, "ttl": 3, "leases": 1,
    "fill": 4, "scan": 3, "get": 8, "set": 20, "renew": 2, "hashkv": 0.5, "status": 0.5,
    "range-stream": 1, "stream": 2, "member-list": 1, "leader": 1, "proclaim": 1, "resign": 0.3,
    "unlock": 0.3, "downgrade": 0.7, "health": 0.2, "health-watch": 0.2,
}  # fmt: skip
"""Relative frequencies of the requests that every seed may use.

``fill`` is a txn of many puts, ``scan`` a wide range, and ``stream`` one in chunks. ``get`` and ``set`` are a
plain range and put.
"""

AUTH_WEIGHTS = {verb: 0.8 for verb in REQUESTS if verb.startswith(("auth-", "user-", "role-"))} | {
    "auth-enable": 2, "user-add": 2, "user-grant": 3, "role-add": 2, "role-grant": 5, "role-revoke": 2,
    "login": 4,
}  # fmt: skip

DENSE_WEIGHTS = {
    "compact": 5, "revoke": 2, "keepalive": 5, "ttl": 6, "fill": 5, "scan": 8,
    "hashkv": 2, "hash": 0.3, "status": 1, "defragment": 0.3, "backup": 0.4,
}  # fmt: skip
"""The frequencies that differ in a dense run."""

DENSE_REQUESTS, DENSE_CLIENTS, DENSE_BEAT_SECONDS = 500, 6, 0.2
"""The clients of a dense run all send a burst at every beat, so that their requests overlap."""

EDGE_REQUESTS, EDGE_ODD_SHARE = 200, 0.3
"""A dense run also has this many *edge* requests: any verb is as likely, and odd choices are frequent."""

OVERSIZED_PUT = ("put", "key=a", "value=*2100000")
"""A request that is too large for a member to read."""

COMPACTION_RACES = 8
"""The number of times that a dense run compacts the revisions which long reads are using."""

VOLLEY_VERBS = ("keepalive", "keepalive", "renew", "ttl", "grant", "revoke", "get", "range", "put", "txn", "")
VOLLEYS, VOLLEY_REQUESTS, FIRST_VOLLEY_CLIENT = 12, 5, 160
"""A *volley* is several requests that reach a member together, so that it may batch them. "" mixes kinds."""

ROOT_VERBS = ("alarm", "compact", "hash", "hashkv", "defragment", "backup", "downgrade", *AUTH_WEIGHTS)

AUTH_SHARE, ALARM_SHARE = 0.4, 0.3
"""The fractions of ``api`` seeds with users and with alarms."""

PRESENCE = {
    **dict.fromkeys(("key", "name", "user", "role", "perm", "ID", "TTL", "value", "password"), 0.98),
    **dict.fromkeys(("leader", "version"), 0.98),
    **dict.fromkeys(("result", "target", "permType", "action", "alarm", "keys"), 0.8),
    **dict.fromkeys(("range_end", "start_revision", "prev_kv"), 0.5),
    **dict.fromkeys(("ignore_value", "ignore_lease", "count_only"), 0.08),
    **dict.fromkeys(
        ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"), 0.1
    ),
}
"""The probability that a field is set, where it is not ``DEFAULT_PRESENCE``."""

DEFAULT_PRESENCE = 0.3

ODD_SHARE = 0.02
"""The probability of an invalid or extreme choice, such as an unknown enum value."""

EARLY_REVISION_SHARE = 0.06
"""The probability of one of the first revisions, which border on 0, meaning "now"."""

ANCHORED_SHARE = 0.35
"""The probability of a revision at or next to the compact revision, or one of the request's key."""

NUMBERS = (1, 1, 2, 2, 3, 4)
"""Choices for a number such as a lease id or a limit."""

LONG_PADDING = "*800"
"""Makes an odd key or value too long for the small ``max-request-bytes`` of some seeds."""

TOO_MANY_COMPARES = 129

INVALID_TXN_SHARE = 0.15
"""The probability that an invalid txn is kept. Most random ones write a key twice."""

LARGE_TXN_SHARE, LARGE_TXN_PUTS = 0.08, 24
"""The fraction of ``fill`` txns with so many puts that a member decodes and answers them in time slices."""

ALARM_CHANGE_SHARE, RAISE_SHARE = 0.7, 0.12
"""The fraction of alarm requests that are valid changes, and of those that raise one and so block writes."""

CONSISTENT_PUT_SHARE = 0.9
"""The fraction of puts that leave out the value or the lease if they ask to ignore it."""

OPERAND_SHARE = 0.8
"""The fraction of comparisons that set the value to compare with."""

LOWEST_KEY_SHARE = 0.03
"""The fraction of keys that are the lowest possible one, a zero byte."""

TIMEOUTS = ("0", "1ms", "3ms", "10ms", "50ms", "300ms", "1s", "2s")

MAX_DEPTH = 2
"""Levels of nested txns."""

UNKNOWN_ENUM_VALUE = 9

FILL_KEYS = 12
"""The number of keys from which an ordinary ``fill`` txn picks: a0, a1, and b2 to b11."""

SETUP_CLIENT, FIRST_SESSION_CLIENT = "c200", 201
FIRST_RACE_CLIENT = 150
LOGINS, FIRST_LOGIN_CLIENT = 8, 170

ALARM_CLEARINGS = 6
"""How often all alarms are cleared, so that they block only a part of a run."""

ENCODED_HASH = b64encode(b"$2b$04$" + b"a" * 53).decode()
"""A well-formed ``hashedPassword``, which no password matches."""

Steps = Iterator[tuple[float, OperationWords]]
"""The operations of one session, each with its time."""

Session = Callable[[Random, "RequestGenerator", float], Steps]
"""Draws one kind of session for a run that ends at the given time."""


def _strings_for(cls: type, name: str) -> tuple[str, ...]:
    """Return the choices for the string field ``name`` of a request."""
    if name == "hashedPassword":
        return (ENCODED_HASH, ENCODED_HASH, "p2")  # the last one is malformed
    if name == "version":
        return ("3.4", "3.4.0", "3.3")
    if name == "password":
        # The setup gives every user "p1", so that one is twice as likely.
        return ("p1", "p1", "p2")
    is_role = name == "role" or cls.__name__.startswith("AuthRole")
    return ROLES if is_role else (*USERS, "eve")  # she has no password


class RequestGenerator:
    """Draws the requests of one seed."""

    def __init__(self, random: Random, *, auth: bool, alarms: bool, dense: bool = False) -> None:
        self._random = random
        self.auth, self.alarms = auth, alarms
        key_count = random.choice((2, 4, 6, 12))
        self._keys = KEYS[:key_count]
        self._padding = random.choice(("", "", "*60", "*400"))  # "*N" pads a value to N bytes
        self._odd_share = ODD_SHARE * (random.choice((1, 1, 3)) if dense else 1)
        self._values = 0  # the values that were put so far are v1, v2 ... up to this number
        self._token_share = random.choice((0.1, 0.5, 0.9))
        self._timeout_share = random.choice((0, 0.05, 0.3))
        self._require_leader_share = random.choice((0, 0.05, 0.3))
        self._echo_share = random.choice(ECHO_SHARES)
        self._last: dict[str, Any] = {}  # see ``_pick``
        self._presence: dict[str, float] = {}  # by field: this seed's probability that it is set
        weights = dict(WEIGHTS)
        if auth:
            weights |= AUTH_WEIGHTS
        if alarms:
            weights["alarm"] = 4
        if dense:
            weights |= DENSE_WEIGHTS
        self._verbs = list(weights)
        self._edge_verbs = [verb for verb in weights if verb in REQUESTS and specs_of(REQUESTS[verb])]
        # Each seed makes some verbs rare and others frequent.
        seed_weights = [weight * random.choice((0.2, 1, 1, 2)) for weight in weights.values()]
        self._cumulative = list(accumulate(seed_weights))

    def request(self, verb: str = "") -> OperationWords:
        """Draw a unary request, or one with the given verb."""
        verb = verb or self._random.choices(self._verbs, cum_weights=self._cumulative)[0]
        if words := self._composed(verb):
            return words
        if verb == "alarm" and not self._is_odd() and self._random.random() < ALARM_CHANGE_SHARE:
            kind, member = self._random.choice(("nospace", "corrupt")), self._random.choice((0, 0, 1))
            action = "activate" if self._random.random() < RAISE_SHARE else "deactivate"
            return (verb, f"action={action}", f"alarm={kind}", f"memberID={member}")
        while True:  # most invalid txns are drawn again
            words = (verb, *self._fields(REQUESTS[verb]))
            keeps_invalid = self._odd_share == EDGE_ODD_SHARE or self._random.random() < INVALID_TXN_SHARE
            if verb != "txn" or keeps_invalid or _is_valid(words):
                return words

    def edge_call(self) -> OperationWords:
        """Draw an *edge* request with its metadata. Rare verbs and refusals would otherwise seldom meet."""
        usual_share, self._odd_share = self._odd_share, EDGE_ODD_SHARE
        words = self.request(self._random.choice(self._edge_verbs))
        self._odd_share = usual_share
        return (*words, *self.metadata(words[0]))

    def _pick[T](self, kind: str, choices: Sequence[T]) -> T:
        """Draw a key, a lease or the like. It may repeat the last of its ``kind``, so that requests meet."""
        if kind not in self._last or self._random.random() >= self._echo_share:
            self._last[kind] = self._random.choice(choices)
        picked: T = self._last[kind]
        return picked

    def _composed(self, verb: str) -> OperationWords:
        """Draw a request whose main fields must not be left to chance. Return () for any other verb.

        ``fill`` is a txn of many puts, ``scan`` a wide range, and ``renew`` several keepalives on one stream.
        """
        random = self._random
        match verb:
            case "fill":
                return self._fill()
            case "scan":
                other_fields = self._fields(REQUESTS["range"], omitted=["key", "range_end"])
                return ("range", "key=a", "range_end=z", *other_fields)
            case "stream":
                unsupported = [
                    name for name in specs_of(RangeRequest) if name.startswith(("sort", "min", "max"))
                ]
                other_fields = self._fields(RangeRequest, omitted=["key", "range_end", *unsupported])
                return ("range-stream", "key=a", "range_end=z", *other_fields)
            case "unlock":
                return (verb, f"key={random.choice(QUEUE_KEYS)}")
            case "leader":
                return (verb, f"name={random.choice('abE')}")  # E is the sessions' election
            case "get":
                return ("range", f"key={self._pick('key', self._keys)}")
            case "set":
                self._values += 1
                return (
                    "put",
                    f"key={self._pick('key', self._keys)}",
                    f"value=v{self._values}{self._padding}",
                )
            case "renew":
                lease_ids = random.choices(("1", "2", "3", "4"), k=random.randint(2, 5))
                return (verb, *lease_ids)
            case "compact":
                return (
                    verb,
                    f"revision={self._revision()}",
                    *self._fields(REQUESTS[verb], omitted=["revision"]),
                )
        return ()

    def call(self, verb: str = "") -> OperationWords:
        """Draw a request with its metadata."""
        words = self.request(verb)
        has_timeout = self._random.random() < self._timeout_share
        timeout = [f"timeout={self._random.choice(TIMEOUTS)}"] if has_timeout else []
        return (*words, *self.metadata(words[0]), *timeout)

    def _fill(self) -> OperationWords:
        """Draw a txn of many puts, some with reads and deletions between them."""
        random = self._random
        lease = random.choice((0, 1, 2, 3))
        read_chance = random.choice((0, 0.4))  # after each put; a deletion is half as likely
        key_numbers = random.sample(range(FILL_KEYS), k=random.randint(3, 8))
        if random.random() < LARGE_TXN_SHARE:
            key_numbers = list(range(LARGE_TXN_PUTS))
            read_chance = 0
        operations = []
        for number in key_numbers:
            prefix = "a" if number < 2 else "b"  # not every user may write the keys with "a"
            operations.append(f"request_put{{ key={prefix}{number} value=f{number} lease={lease} }}")
            if random.random() < read_chance:
                _verb, *range_fields = self.request("scan")
                operations.append(f"request_range{{ {' '.join(range_fields)} }}")
            if random.random() < read_chance / 2:  # only an unbounded deletion may overlap a put
                operations.append(
                    f"request_delete_range{{ key=b{random.randrange(FILL_KEYS)} range_end=%00 }}"
                )
        branch = " ".join(f"success{{ {operation} }}" for operation in operations)
        return ("txn", *branch.split())

    def wide_watch(self) -> OperationWords:
        """Draw a watch of most keys."""
        keys = self._random.choice((("key=a", "range_end=z"), ("key=a", "range_end=%00"), ("range_end=%00",)))
        return ("watch", *keys, *self._fields(REQUESTS["watch"], omitted=["key", "range_end"]))

    def metadata(self, verb: str = "") -> OperationWords:
        """Draw the user of a request or a session, and whether it requires a leader."""
        random, words = self._random, []
        if self.auth and not self._is_odd():
            root_share = 0.8 if verb in ROOT_VERBS else 0.2
            is_root = random.random() < root_share
            credential = "token" if random.random() < self._token_share else "as"  # "as" is a certificate
            user = "root" if is_root else random.choice(USERS)
            words.append(f"{credential}={user}")
        if random.random() < self._require_leader_share:
            words.append("require-leader")
        return tuple(words)

    def _is_odd(self) -> bool:
        """Draw whether to make an invalid or extreme choice."""
        return self._random.random() < self._odd_share

    def _is_set(self, name: str) -> bool:
        """Draw whether a field is set. Each seed makes some optional fields rare and others frequent."""
        if name not in self._presence:
            presence = PRESENCE.get(name, DEFAULT_PRESENCE)
            is_usually_set = presence > 0.5
            if not is_usually_set:
                presence *= self._random.choice((0.2, 1, 1, 1.8))
            self._presence[name] = presence
        return self._random.random() < self._presence[name] and not self._is_odd()

    def _fields(self, cls: Any, depth: int = 0, *, omitted: Sequence[str] = ()) -> list[str]:
        """Draw the fields of a message of class ``cls``, which is nested in ``depth`` txn operations."""
        if cls is RequestOp:
            return self._operation(depth)
        if cls is LeaderKey:  # with the revision 0, a proclamation creates its key
            key, lease = self._random.choice(QUEUE_KEYS), self._pick("number", NUMBERS)
            revision = self._random.choice(("@create", "@create", "@", "0"))
            return [f"name={key[0]}", f"key={key}", f"rev={revision}", f"lease={lease}"]
        specs = specs_of(cls)
        names = [name for name, spec in specs.items() if not spec.oneof and name not in omitted]
        names = [name for name in names if specs[name].repeated or self._is_set(name)]
        if cls is PutRequest and self._random.random() < CONSISTENT_PUT_SHARE:
            names = [name for name in names if f"ignore_{name}" not in names]  # no value with ignore_value
        words = [word for name in names for word in self._field(cls, specs[name], depth)]
        if cls is Compare:
            words += self._operand(words, depth)
        return words

    def _operand(self, compare_words: list[str], depth: int) -> list[str]:
        """Draw the value that a compare compares with, nearly always in the field that its target reads.

        ``compare_words`` are its fields so far. With ``target=mod`` the result may be
        ``["mod_revision=@-1"]``.
        """
        if self._is_odd():
            name = self._random.choice(list(COMPARED_FIELDS.values()))
        else:
            # At most one target was drawn. Without one, the compare has the default, VERSION.
            drawn_targets = (
                target for target in CompareTarget if f"target={target.name.lower()}" in compare_words
            )
            name = COMPARED_FIELDS[next(drawn_targets, CompareTarget.VERSION)]
        if self._random.random() < OPERAND_SHARE:
            return list(self._field(Compare, specs_of(Compare)[name], depth))
        return []

    def _operation(self, depth: int) -> list[str]:
        """Draw one operation of a txn's branch: a range, a put, a deletion or a nested txn."""
        if self._random.random() < ODD_SHARE / 4:
            return []  # an empty operation, which is invalid
        weights = {
            "request_range": 4,
            "request_put": 4,
            "request_delete_range": 1.5,
            "request_txn": 1 if depth < MAX_DEPTH else 0,
        }
        specs = specs_of(RequestOp)
        [name] = self._random.choices(list(specs), [weights[name] for name in specs])
        return list(self._field(RequestOp, specs[name], depth + 1))

    def _field(self, cls: type, spec: FieldSpec, depth: int) -> Iterator[str]:
        """Draw the words of one field of ``cls``. A repeated field occurs any small number of times."""
        if not spec.repeated:
            count = 1
        elif spec.name == "compare" and depth == 0 and self._is_odd():
            yield from ("compare{", "key=a", "}") * TOO_MANY_COMPARES
            return
        elif spec.kind is Kind.ENUM or spec.name == "compare":  # a watch's filters, or a txn's compares
            count = self._random.choice((0, 0, 0, 1, 1, 2))
        else:
            count = self._random.choice((0, 1, 1, 2, 2, 3, 4))
        for _ in range(count):
            if spec.kind is Kind.MESSAGE:
                yield from (f"{spec.name}{{", *self._fields(spec.of, depth), "}")
            elif spec.kind is Kind.BOOL:
                yield spec.name
            else:
                yield f"{spec.name}={self._value(cls, spec)}"

    def _value(self, cls: type, spec: FieldSpec) -> object:
        """Draw the value of a scalar field of ``cls``, from a small pool that suits the field's name.

        The value is in script form: "%00" is a zero byte. ``_is_odd`` is rarely true, and asks for an invalid
        or extreme value.
        """
        choice, name = self._random.choice, spec.name
        if spec.kind is Kind.ENUM:
            members: Any = spec.of
            return UNKNOWN_ENUM_VALUE if self._is_odd() else choice(list(members)).name.lower()
        if name.endswith("revision"):
            return self._revision(has_key="key" in specs_of(cls))
        if name == "version" and cls is Compare:
            return choice(("@version", "@version", "@version-1", "1", "2"))
        if spec.kind is Kind.BYTES:
            return self._bytes(cls, name)
        if spec.kind is Kind.STRING:
            strings = _strings_for(cls, name)
            return (
                choice(ODD_STRINGS.get(name, ("nobody",)))
                if self._is_odd()
                else self._pick(strings[0], strings)
            )
        if name == "TTL":
            extreme, usual = (-1, MAX_LEASE_TTL + 1, MAX_LEASE_TTL), (1, 2, 3, 4, 600, 600)
            return choice(extreme if self._is_odd() else usual)
        if name == "memberID":
            return choice((0, 1))
        return -1 if self._is_odd() else self._pick("number", NUMBERS)

    def _bytes(self, cls: type, name: str) -> str:
        """Draw a value, a key or the end of a range."""
        choice = self._random.choice
        if name == "value":
            if cls is PutRequest:
                self._values += 1
            age = choice((0, 0, 1, 2, 5))  # a recent value, so that some compares hold
            return f"v{max(0, self._values - age)}{LONG_PADDING if self._is_odd() else self._padding}"
        if name == "key":
            if self._is_odd():
                return f"c{LONG_PADDING}"
            return "%00" if self._random.random() < LOWEST_KEY_SHARE else self._pick(name, self._keys)
        assert name == "range_end", f"{cls.__name__}.{name} needs a pool of values"
        # "%00" is unbounded.
        return choice(("%00", "%00", "z", "z", "c", choice(self._keys), choice(self._keys)))

    def _revision(self, *, has_key: bool = False) -> str:
        """Draw a revision: usually near one that matters in the state, and sometimes an early or invalid one.

        Those are the latest one (``@``), the compact revision, and those of the request's key. See ``text``.
        """
        if self._is_odd():
            return self._random.choice(("-1", "-2", "0", "1", "@+1000"))
        if self._random.random() < EARLY_REVISION_SHARE:
            return self._random.choice(("1", "1", "2", "3"))
        if self._random.random() < ANCHORED_SHARE:
            anchor = self._random.choice(("@compact", "@mod", "@mod", "@create")) if has_key else "@compact"
            return anchor + self._random.choice(("", "", "-1", "+1"))
        latest = ("@", "@", "@-1", "@-1", "@-2", "@-3", "@-5", "@-10", "@-40", "@+1", "@+2")
        return self._pick("revision", latest)


def _is_valid(words: OperationWords) -> bool:
    return outcome(validate, parse_request(words, revision=1), sys.maxsize) is None


def generate_operations(
    random: Random, name: str, slots: Sequence[Operation], nodes: int
) -> tuple[Operation, ...]:
    """Draw all operations of a run of the workload ``name``, in the order of their times.

    Each of the ``slots`` keeps its time, client and member, and gets a random request. Added to them are the
    setup, groups of simultaneous requests (volleys), and sessions such as watches and lock holders.
    """
    auth, alarms = random.random() < AUTH_SHARE, random.random() < ALARM_SHARE
    requests = RequestGenerator(random, auth=auth and name == API, alarms=alarms and name == API)
    end = max((slot.at for slot in slots), default=1.0)
    found = [*_administration(random, requests, end, nodes), *_volleys(random, requests, end, nodes)]
    found += [slot._replace(words=requests.call()) for slot in slots]
    has_slow_reads = random.random() < 0.3
    if has_slow_reads:
        found.append(_slow_reads(seconds=max(0, end - 4)))
    required: list[Session] = [_watch_session, _lease_holder, _short_leases]
    optional: list[Session] = [_watch_session, _crowded_stream, _observer, _lapsing_waiter]
    optional += [_lease_holder, _contender, _contender] * 3
    if name != SESSIONS:
        optional = random.sample(optional, k=random.randint(2, 7))
    found += _sessions(random, requests, required + optional, end, nodes)
    return tuple(sorted(found, key=lambda operation: operation.at))


def generate_dense_operations(random: Random, end: float, nodes: int) -> tuple[Operation, ...]:
    """Generate the operations of a short ``api`` run with overlapping requests, which ends at ``end``."""
    has_auth, has_alarms = random.random() < 0.6, random.random() < 0.5
    requests = RequestGenerator(random, auth=has_auth, alarms=has_alarms, dense=True)
    found = list(_administration(random, requests, end, nodes))
    has_slow_reads = random.random() < 0.8
    if has_slow_reads:
        found.append(_slow_reads(seconds=end - 2))
    ends_with_compaction = random.random() < 0.5  # then no later entry wakes a compaction that has stalled
    if ends_with_compaction:
        found.append(Operation(end - 0.01, SETUP_CLIENT, "n1", ("compact", "revision=@-1", "as=root")))
    first_compaction = random.choice((0, 0, 0.3, 0.7)) * end  # some runs first build up a long history
    for _ in range(COMPACTION_RACES):
        at = random.uniform(max(1, first_compaction), end - 1)
        found += _compaction_race(random, requests, at, f"n{random.randint(1, nodes)}")
    for operation in _bursts(random, requests, end, nodes):
        is_early_compaction = operation.words[0] == "compact" and operation.at < first_compaction
        if not is_early_compaction:
            found.append(operation)
    found += _volleys(random, requests, end - 1, nodes)
    found.append(Operation(round(random.uniform(1, end), 3), SETUP_CLIENT, "n1", OVERSIZED_PUT))
    for number in range(1, nodes + 1):  # whichever member installs a snapshot, it has a synced watcher
        words = ("watch", "key=a", "range_end=z", *_as_root(requests))
        found.append(Operation(1.0, SETUP_CLIENT, f"n{number}", words))
    sessions: list[Session] = [_watch_session, _busy_stream, _lapsing_waiter]
    sessions.append(random.choice((_busy_stream, _watch_session, _observer)))
    found += _sessions(random, requests, sessions, end - 1, nodes)
    return tuple(sorted(found, key=lambda operation: operation.at))


def _slow_reads(seconds: float) -> Operation:
    """Return the operation that slows down long reads and snapshots, from the start of a run on."""
    return Operation(0.5, SETUP_CLIENT, "n1", ("slow", f"{seconds:g}"))


def _as_root(requests: RequestGenerator) -> OperationWords:
    return ("as=root",) if requests.auth else ()


def _bursts(random: Random, requests: RequestGenerator, end: float, nodes: int) -> Iterator[Operation]:
    """Draw the requests of a dense run, each at a random beat from second 1 on.

    The *beats* are regular instants. Requests that share one overlap, which makes the run dense.
    """
    beats = int((end - 1) / DENSE_BEAT_SECONDS)
    count = DENSE_REQUESTS + EDGE_REQUESTS
    for beat in sorted(
        random.choices(range(beats), k=count)
    ):  # in order, since a request echoes the last one
        at = round(1 + DENSE_BEAT_SECONDS * beat, 3)
        client = random.randint(1, DENSE_CLIENTS)
        member = client % nodes + 1  # always the same, so that one slow member blocks few clients
        is_edge = random.randrange(count) < EDGE_REQUESTS
        yield Operation(at, f"c{client}", f"n{member}", requests.edge_call() if is_edge else requests.call())


def _administration(
    random: Random, requests: RequestGenerator, end: float, nodes: int
) -> Iterator[Operation]:
    """Create leases and users, repeatedly because random requests soon delete them, and clear the alarms."""
    for at in (0.5, end / 3, end * 2 / 3):
        via = f"n{random.randint(1, nodes)}"
        for words in _setup(requests):
            yield Operation(round(at, 3), SETUP_CLIENT, via, (*words, "as=root"))
    if requests.alarms:
        yield from _alarm_clearings(end, nodes)
    if requests.auth:
        for number in range(FIRST_LOGIN_CLIENT, FIRST_LOGIN_CLIENT + LOGINS):
            yield from _login(random, requests, f"c{number}", round(random.uniform(1, end), 3), nodes)


def _alarm_clearings(end: float, nodes: int) -> Iterator[Operation]:
    """Clear every alarm that a request can raise, at regular intervals and through the members in turn."""
    for turn in range(1, ALARM_CLEARINGS + 1):
        at, via = round(turn * (end - 1) / ALARM_CLEARINGS, 3), f"n{turn % nodes + 1}"
        # Generated alarm requests have only the member ids 0 and 1.
        for kind, member in product(("nospace", "corrupt"), (0, 1)):
            words = ("alarm", "action=deactivate", f"alarm={kind}", f"memberID={member}", "as=root")
            yield Operation(at, SETUP_CLIENT, via, words)


def _login(
    random: Random, requests: RequestGenerator, client: str, at: float, nodes: int
) -> Iterator[Operation]:
    """Log in and use the token immediately at any members. Sometimes root changes the user meanwhile."""
    user = random.choice(USERS)
    steps: list[OperationWords] = [("login", f"name={user}", "password=p1")]
    steps += [(*requests.call(), f"token={user}") for _ in range(3)]
    for words in steps:
        yield Operation(at, client, f"n{random.randint(1, nodes)}", words)
    races_with_password_change = random.random() < 0.3
    if races_with_password_change:
        change, change_back = (random.uniform(-0.005, 0.005), "p2"), (0.1, "p1")
        for delay, password in (change, change_back):
            words = ("user-password", f"name={user}", f"password={password}", "as=root")
            yield Operation(round(at + delay, 3), SETUP_CLIENT, "n1", words)


def _volleys(random: Random, requests: RequestGenerator, end: float, nodes: int) -> Iterator[Operation]:
    """Draw groups of requests that several clients send to one member at the same instant."""
    for _ in range(VOLLEYS):
        at, via = round(random.uniform(1, end), 3), f"n{random.randint(1, nodes)}"
        verb = random.choice(VOLLEY_VERBS)
        for number in range(FIRST_VOLLEY_CLIENT, FIRST_VOLLEY_CLIENT + VOLLEY_REQUESTS):
            yield Operation(at, f"c{number}", via, requests.call(verb))


def _compaction_race(random: Random, requests: RequestGenerator, at: float, via: str) -> Iterator[Operation]:
    """Start a long read, overwrite and compact what it reads, and watch from the compact revision.

    A writer runs two ``fill`` txns (many puts) just before ``at``, and a reader starts at ``at``. A
    millisecond later the writer changes keys, compacts at the latest revision (``@``), and opens two watches.
    """

    def operation(when: float, client: str, line: str) -> Operation:
        return Operation(round(when, 3), client, via, (*line.split(), *_as_root(requests)))

    def scan() -> str:
        return f"key=a range_end=z revision={random.choice(('0', '@-1'))}"

    def write() -> str:
        return random.choice((" ".join(requests.request("fill")), "delete key=b range_end=c"))

    reads = [
        f"range {scan()}",
        f"txn success{{ request_put{{ key=c }} }} success{{ request_range{{ {scan()} }} }}",
        "txn compare{ key=a range_end=z target=mod result=less mod_revision=@+1 } "
        f"success{{ request_range{{ {scan()} }} }}",
        "backup",
    ]
    watches = [f"watch key=b{number} start_revision=@" for number in random.sample(range(2, FILL_KEYS), k=2)]
    writer, reader = f"c{FIRST_RACE_CLIENT}", f"c{FIRST_RACE_CLIENT + 1}"
    for _ in range(2):
        yield operation(at - 0.05, writer, " ".join(requests.request("fill")))
    yield operation(at, reader, random.choice(reads))  # only one, since each read's pin protects the others
    for line in (write(), "compact revision=@", *watches):
        yield operation(at + 0.001, writer, line)


def _sessions(
    random: Random, requests: RequestGenerator, sessions: Sequence[Session], end: float, nodes: int
) -> Iterator[Operation]:
    """Draw the operations of each session, with a client of its own at a random member."""
    for number, draw_session in enumerate(sessions, FIRST_SESSION_CLIENT):
        via, metadata = f"n{random.randint(1, nodes)}", requests.metadata()
        steps = draw_session(random, requests, end)
        for at, words in sorted(steps, key=itemgetter(0)):  # by time
            yield Operation(round(at, 3), f"c{number}", via, (*words, *metadata))


def _setup(requests: RequestGenerator) -> Iterator[OperationWords]:
    """Yield the requests that give even a run with few requests some leases, users and permissions."""
    lines = ["grant ID=1 TTL=600", "grant ID=2 TTL=500"]
    if requests.auth:
        # Only the last auth-enable can succeed at first. The others lack the root user, or its role.
        lines += ["auth-enable", *(f"user-add name={user} password=p1" for user in USERS), "auth-enable"]
        lines += ["role-add name=r1", "role-add name=r2", "user-grant user=root role=root"]
        lines += ["user-grant user=ann role=r1", "user-grant user=ann role=r2", "user-grant user=bob role=r2"]
        lines += ["role-grant name=r1 perm{ permType=readwrite key=a range_end=c }"]
        lines += ["role-grant name=r1 perm{ permType=readwrite key=E range_end=M }"]  # the sessions' keys
        lines += ["role-grant name=r2 perm{ permType=readwrite key=b range_end=%00 }"]
        lines += [
            "role-grant name=r2 perm{ permType=write key=a }",
            "user-add name=eve options{ no_password }",
        ]
        lines += ["role-grant name=r2 perm{ permType=read key=ab }"]
        lines += [*(" ".join(requests.request("role-grant")) for _ in range(3)), "auth-enable"]
    return (tuple(line.split()) for line in lines)


def _seconds(random: Random, end: float) -> str:
    """Draw the duration of a session: a few seconds, much of the run, or longer than the run."""
    return f"{random.choice((random.uniform(0.5, 4), random.uniform(0.5, end), 1000)):.1f}"


def _watch_session(random: Random, requests: RequestGenerator, end: float) -> Steps:
    """One watch stream: a wide watch, then more watches, progress requests, cancels and stalls."""
    yield 1.0, requests.wide_watch()
    watch_times = [random.uniform(1, end) for _ in range(random.randint(1, 4))]
    for at in watch_times:
        yield at, requests.request("watch")
    for _ in range(random.randint(0, 6)):
        at, stall_seconds = random.uniform(1, end), random.uniform(0.2, 8)
        progress, cancel, stall = ("progress",), requests.request("cancel"), ("stall", f"{stall_seconds:.1f}")
        yield at, random.choice((progress, progress, cancel, stall))
    closes_early = random.random() < 0.2
    if closes_early:
        yield random.uniform(1, end), ("close",)


def _busy_stream(random: Random, requests: RequestGenerator, end: float) -> Steps:
    """Draw 20 operations on one watch stream, each within 20 ms after a beat of a dense run.

    The *beats* are the regular instants, from second 1 on, at which all clients send a burst of requests.
    """
    for _ in range(20):
        beat = DENSE_BEAT_SECONDS * random.randrange(int(end / DENSE_BEAT_SECONDS))
        verb = random.choice(("watch", "watch", "watch", "cancel", "cancel", "progress", "stall"))
        words = ("stall", "0.3") if verb == "stall" else requests.request(verb)
        yield 1 + beat + random.uniform(0, 0.02), words


def _crowded_stream(random: Random, requests: RequestGenerator, end: float) -> Steps:
    """Enough watches on a stalled stream to fill the member's queue, even with few writes."""
    at, stall = random.uniform(1, end), random.uniform(1, 4)
    for _ in range(random.choice((5, 20))):
        yield at, requests.wide_watch()
    yield at, ("stall", f"{stall:.1f}")
    yield at + stall, ("progress",)
    yield at + stall + 1, ("close",)


def _observer(random: Random, requests: RequestGenerator, end: float) -> Steps:
    for at in (1.0, random.uniform(1, end)):
        yield at, ("observe",)


def _lease_holder(random: Random, requests: RequestGenerator, end: float) -> Steps:
    """One lease that is granted in the first half of the run, kept alive for a while, and abandoned."""
    at, ttl = random.uniform(1, end / 2 + 1), random.randint(1, 4)
    yield at, ("hold", str(ttl), _seconds(random, end))


def _short_leases(random: Random, requests: RequestGenerator, end: float) -> Steps:
    """Leases that expire throughout the run, so that some expiry meets each fault."""
    for _ in range(8):
        at, ttl = random.uniform(1, end), random.randint(1, 2)
        yield at, ("hold", str(ttl), "0")  # kept alive for 0 seconds


def _lapsing_waiter(random: Random, requests: RequestGenerator, end: float) -> Steps:
    """Yield contenders whose leases expire while they wait behind another one."""
    for verb in ("lock", "campaign"):
        at = random.uniform(1, 2)
        yield at, (verb, "4", "3.5", "release")  # the holder: a TTL of 4 s, and it holds on for 3.5 s
        yield at + 0.1, (verb, "1", "1", "lapse")  # the waiter: a TTL of 1 s, which it never renews


def _contender(random: Random, requests: RequestGenerator, end: float) -> Steps:
    """One client that waits for the lock or the leadership, and holds it for some seconds.

    The operation is ``lock|campaign TTL SECONDS release|abandon``. To abandon is to let the lease expire.
    """
    verb, ending = random.choice(("lock", "campaign")), random.choice(("release", "abandon"))
    may_hold_long = random.random() < 0.3
    seconds = _seconds(random, end) if may_hold_long else f"{random.uniform(0.5, 6):.1f}"
    at, ttl = random.uniform(1, end * 0.7 + 1), random.randint(2, 4)
    yield at, (verb, str(ttl), seconds, ending)
