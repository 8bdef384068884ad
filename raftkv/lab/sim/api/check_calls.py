"""Checks of unary requests against the reference model.

A write must have an entry of its own in the log, between its call and its response, and the result that the
model gives that entry. A read must equal the model's answer in a state between its call and its response.

Four log indexes bound a call. ``floor`` and ``ceiling`` are the highest committed anywhere when the client
sent it and got the result. ``before`` and ``after`` are its member's applied index at its arrival and end.
"""

import re
from base64 import b64decode
from collections import Counter
from dataclasses import replace
from math import ceil
from typing import Any

from raftkv import errors
from raftkv.lab.sim.api.auth_model import MEMBER
from raftkv.lab.sim.api.check_maintenance import MAINTENANCE, problem_with
from raftkv.lab.sim.api.election_model import answer_to, store_request_of
from raftkv.lab.sim.api.history import History, Write
from raftkv.lab.sim.api.model import (
    READ,
    WRITE,
    State,
    adds_data,
    is_auth,
    is_error,
    outcome,
    parts_of,
    validate,
)
from raftkv.lab.sim.api.record import LeaseAnswers
from raftkv.lab.sim.api.sessions import ELECTION, LOCK
from raftkv.lab.sim.api.store_model import UNBOUNDED
from raftkv.lab.sim.difference import difference
from raftkv.lab.sim.failure import CheckFailed
from raftkv.lab.sim.world.calls import NO_METADATA, ApiCall
from raftkv.lab.sim.world.connection import password_hash
from raftkv.lab.sim.world.members import CLUSTER_ID
from raftkv.lab.sim.world.wire import UNARY_METHODS, RangeStreamRequest
from raftkv.schema import auth
from raftkv.schema.cluster import MemberListRequest
from raftkv.schema.election import LeaderRequest
from raftkv.schema.health import HealthCheckRequest
from raftkv.schema.kv import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    ResponseHeader,
    TxnRequest,
)
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseTimeToLiveRequest,
)
from raftkv.schema.maintenance import (
    AlarmAction,
    AlarmRequest,
    DefragmentRequest,
    DowngradeRequest,
    SnapshotRequest,
    SnapshotResponse,
    StatusRequest,
)
from raftkv.schema.methods import BLOCKING_REQUESTS
from raftkv.schema.size import encoded_size, varint_size
from raftkv.server.config import Config
from raftkv.server.state.commands import GrantToken
from raftkv.text.values import plain

RESPONSE, LOGGED = "model response", "exactly once"

AUTH_READS = (
    auth.AuthStatusRequest,
    auth.AuthUserGetRequest,
    auth.AuthUserListRequest,
    auth.AuthRoleGetRequest,
    auth.AuthRoleListRequest,
)
LEASE_QUERIES = (LeaseKeepAliveRequest, LeaseTimeToLiveRequest, LeaseLeasesRequest)

IGNORING_TOKENS = (auth.AuthenticateRequest, HealthCheckRequest)

BCRYPT_HASH = re.compile(r"\$2[abxy]\$\d\d\$[./A-Za-z0-9]{53}")

PROPOSAL_HEADER_BYTES = 14
"""The bytes that etcd adds to a write, besides its length, before it applies ``--max-request-bytes``."""

MESSAGE_OVERHEAD_BYTES = 512 * 1024
"""A request that exceeds ``--max-request-bytes`` by more than this must be refused unread, even a read."""

MAX_PASSWORD_BYTES = 72
"""bcrypt's limit. A longer new password must be refused."""


def mismatch(call: ApiCall, expected: str, check: str = RESPONSE) -> CheckFailed:
    """Describe a call whose result is wrong."""
    user = f" as {call.user}" if call.user else ""
    return CheckFailed(
        check,
        f"n{call.member} answered the {plain(call.request)} of c{call.client}"
        f"{user} with {_text(_observed(call))}, but {expected}",
        call.ended,
        **call.facts(),
    )


def _differs(call: ApiCall, expected: Any, *, log_index: int = 0, revision: int = 0) -> CheckFailed:
    """Describe a call whose result is not the one that the model gives for a log entry or at a revision."""
    where = f"for entry {log_index}" if log_index else f"at revision {revision}"
    detail = mismatch(call, f"{where} the model answers {_text(expected)}").detail
    if found := difference(_observed(call), expected, "response"):
        detail = f"{found}: {detail}"
    return CheckFailed(RESPONSE, detail, call.ended, **call.facts(log_index=log_index, revision=revision))


def _text(result: Any) -> str:
    """Describe a result in the model's form. Of its header, that form has only the revision."""
    if isinstance(result, SnapshotResponse):
        return f"a backup of {len(result.blob)} bytes"
    if is_error(result):
        return f"the error {result.__name__}"
    header = getattr(result, "header", None)
    return plain(replace(result, header=f"at revision {header.revision}") if header else result)


def _observed(call: ApiCall) -> Any:
    """Return a call's result in the model's form: an error's class, or a response with a bare header."""
    result = call.result
    if isinstance(result, errors.RaftKvError):
        return type(result)
    header = getattr(result, "header", None)
    return replace(result, header=ResponseHeader(revision=header.revision)) if header else result


def _is_read(request: Any) -> bool:
    if isinstance(request, TxnRequest):
        return all(op.request_range for op in (*request.success, *request.failure))
    if isinstance(request, AlarmRequest):
        return request.action == AlarmAction.GET
    queries = (LeaderRequest, MemberListRequest, DowngradeRequest, HealthCheckRequest)
    return isinstance(request, (RangeRequest, *queries, *AUTH_READS))


def _is_serializable(request: Any) -> bool:
    if isinstance(request, TxnRequest):
        return all(_is_serializable(op.request_range) for op in (*request.success, *request.failure))
    return isinstance(request, HealthCheckRequest) or (
        isinstance(request, RangeRequest) and request.serializable
    )


def _acts_as_learner(state: State, call: ApiCall) -> bool:
    """Return whether a call's member is a learner whose promotion is not in its log yet."""
    if not state.cluster.is_learner(call.member):
        return False
    if all(call.member in configuration.learners for configuration in call.configurations):
        return True
    if all(call.member in configuration.voters for configuration in call.configurations):
        return False
    # Its role changed during the call, or it is being removed, so either answer is right.
    return isinstance(call.result, errors.NotSupportedForLearner)


def _check_on_arrival(state: State, call: ApiCall, config: Config) -> None:
    """Raise the error with which a member rejects a request immediately, in its own state."""
    request = store_request_of(call.request)
    is_local_range = type(request) is RangeRequest and request.serializable
    is_for_learners = is_local_range or isinstance(request, StatusRequest | SnapshotRequest)
    if _acts_as_learner(state, call) and not is_for_learners:
        raise errors.NotSupportedForLearner
    changes_alarm = isinstance(request, AlarmRequest) and request.action != AlarmAction.GET
    if isinstance(request, StatusRequest | MemberListRequest):
        state.auth.check_user(call.user)
    elif changes_alarm or isinstance(request, (CompactionRequest, DowngradeRequest, *MAINTENANCE)):
        state.auth.check_root(call.user)
    elif isinstance(request, (LeaseGrantRequest, AlarmRequest, *LEASE_QUERIES)):
        state.auth.check_user(call.user)
    if isinstance(request, LeaseGrantRequest):
        state.check_alarms(request)
    validate(request, config.max_txn_ops)
    if isinstance(request, LeaseGrantRequest) and len(state.leases) >= config.max_leases:
        raise errors.TooManyLeases
    is_write = isinstance(request, PutRequest | DeleteRangeRequest | TxnRequest) and not _is_read(request)
    if is_write and _proposal_bytes(request) > config.max_request_bytes:
        raise errors.RequestTooLarge


def _proposal_bytes(request: Any) -> int:
    size = encoded_size(request)
    return PROPOSAL_HEADER_BYTES + varint_size(size) + size


def _exceeds_a_limit(call: ApiCall, config: Config) -> bool:
    """Return whether a call was refused by a size limit that the scenario made small."""
    if isinstance(call.result, errors.QuotaExceeded):
        return config.quota_backend_bytes > 0 and adds_data(store_request_of(call.request))
    # Other writes have an exact limit. A change of users is measured after its password has been replaced.
    is_too_large = isinstance(call.result, errors.RequestTooLarge) and is_auth(call.request)
    return is_too_large and _proposal_bytes(call.request) + len(password_hash(b"")) > config.max_request_bytes


def _was_refused_unread(call: ApiCall, config: Config) -> bool:
    """Return whether a call was rightly refused before its member looked at the request."""
    if isinstance(call.result, errors.TooManyStreams | errors.TooManyLogins):
        return True  # overload, which does not depend on the state
    return isinstance(call.result, errors.MessageTooLarge) and _is_oversized(call, config)


def _is_oversized(call: ApiCall, config: Config) -> bool:
    return encoded_size(call.request) > config.max_request_bytes + MESSAGE_OVERHEAD_BYTES


def _has_empty_range(request: Any) -> bool:
    """Return whether a request grants a permission for a range that can hold no key."""
    if not isinstance(request, auth.AuthRoleGrantPermissionRequest) or request.perm is None:
        return False
    key, end = request.perm.key, request.perm.range_end
    return not key or (end not in (b"", UNBOUNDED) and end <= key)


def _hash_to_store(request: auth.AuthUserAddRequest | auth.AuthUserChangePasswordRequest) -> str | None:
    """Return the hash that a request gives its user, or None if its ``hashedPassword`` is malformed.

    No password matches the hash "".
    """
    if isinstance(request, auth.AuthUserAddRequest):
        if not request.name or (request.options and request.options.no_password):
            return ""
    elif not request.password and not request.hashedPassword:
        return ""  # such a change locks the user out, whereas a new user gets the empty password
    if request.password or not request.hashedPassword:
        return password_hash(request.password.encode())
    try:
        hashed = b64decode(request.hashedPassword, validate=True).decode().strip()
    except ValueError:
        return None
    return hashed if BCRYPT_HASH.fullmatch(hashed) else None


def _error_of_malformed(request: Any) -> type[errors.RequestError] | None:
    """Return the error with which a member refuses to propose a request even for an authorized user."""
    if isinstance(request, auth.AuthUserAddRequest | auth.AuthUserChangePasswordRequest):
        hashed = _hash_to_store(request)
        is_hashed_here = hashed == password_hash(request.password.encode())
        if hashed is None or (is_hashed_here and "\N{REPLACEMENT CHARACTER}" in request.password):
            return errors.InvalidRequest
        is_too_long = is_hashed_here and len(request.password.encode()) > MAX_PASSWORD_BYTES
        return errors.PasswordTooLong if is_too_long else None
    return errors.InvalidAuthManagement if _has_empty_range(request) else None


def _is_judged_elsewhere(call: ApiCall) -> bool:
    """Return whether a call is left to the checks of tokens, or of waits for locks and elections."""
    if isinstance(call.result, errors.InvalidAuthToken) and call.metadata.token:
        return not isinstance(call.request, IGNORING_TOKENS)
    return isinstance(call.request, BLOCKING_REQUESTS)


def _needs_no_call(write: Write) -> bool:
    """Return whether an entry is one that a member composes: for a lock or an election, or on its own."""
    request = write.command.request
    has_member_rights = write.command.principal.user == MEMBER  # and not those of a client
    keys = [getattr(part, "key", b"") for part in parts_of(request)]
    if any(key.startswith((LOCK + b"/", ELECTION + b"/")) for key in keys):
        # With its own rights, a member may remove a contender from a queue, but not add one.
        return not (has_member_rights and adds_data(request))
    return has_member_rights and isinstance(request, CompactionRequest | AlarmRequest)


class CallCheck:
    """Checks all calls of a run. The methods raise CheckFailed."""

    def __init__(self, history: History, calls: list[ApiCall], lease_answers: LeaseAnswers) -> None:
        self._history = history
        self._lease_answers = lease_answers
        self._calls = [call for call in calls if not _is_judged_elsewhere(call)]
        self._client_lease_ids = {  # those that a client chose, and not a member
            call.request.ID for call in calls if isinstance(call.request, LeaseGrantRequest)
        }
        self._unclaimed: dict[str, list[Write]] = {}  # by ``_key``: the entries that no call accounts for yet
        for write in history.writes.values():
            self._unclaimed.setdefault(self._key(write.command.request), []).append(write)

    def run(self) -> None:
        """Check the answered calls in order, then the effective entries that none of them accounts for."""
        unanswered: Counter[str] = Counter()
        for call in sorted(self._calls, key=lambda call: call.ended or 0.0):
            if call.config is None or _was_refused_unread(call, call.config):
                continue  # the member never read the request
            if call.result is None:
                unanswered[self._key_of(call, call.config)] += 1
            elif isinstance(call.result, errors.RequestError) or not isinstance(call.result, Exception):
                self._check(call, call.config)  # the model predicts responses and RequestErrors
        self._check_unclaimed(unanswered)

    def _check_unclaimed(self, unanswered: Counter[str]) -> None:
        """Check the log entries that no answered call accounts for.

        Each one that took effect must come from a call without an answer, unless a member composed it.
        ``unanswered`` counts those calls by request.
        """
        for key, unclaimed in self._unclaimed.items():
            succeeded = [write for write in unclaimed if not is_error(write.result)]
            writes = [write for write in succeeded if not _needs_no_call(write)]
            if len(writes) > unanswered[key]:
                index, text = writes[-1].index, plain(writes[-1].command.request)
                detail = (
                    f"entry {index} applies the {text}, which was refused, already applied or never requested"
                )
                raise CheckFailed(LOGGED, detail, log_index=index, request=text)

    def _key(self, logged: Any) -> str:
        """Return a request of the log as text, without the parts that its member has chosen."""
        if isinstance(logged, LeaseGrantRequest) and logged.ID not in self._client_lease_ids:
            logged = replace(logged, ID=0)
        elif isinstance(logged, GrantToken):
            logged = GrantToken(logged.user, secret="")
        return repr(logged)

    def _key_of(self, call: ApiCall, config: Config) -> str:
        """Return the ``_key`` of the entry that a call must produce, as its member rewrites the request."""
        request = store_request_of(call.request)
        match request:
            case LeaseGrantRequest():
                request = replace(request, TTL=max(request.TTL, config.min_lease_ttl))
            case auth.AuthUserAddRequest() | auth.AuthUserChangePasswordRequest():
                if (hashed := _hash_to_store(request)) is not None:
                    request = replace(request, password="", hashedPassword=hashed)
            case auth.AuthenticateRequest():
                request = GrantToken(request.name, secret="")
        return self._key(request)

    def _check(self, call: ApiCall, config: Config) -> None:
        """Check that an answered call's result is right for some index at which it may have begun.

        A call may wait for its batch, its token or a time slice before the member first looks at its state.
        """
        observed = _observed(call)
        if _is_oversized(call, config):
            raise mismatch(call, "the model rejects it with the error MessageTooLarge")
        self._check_is_possible(call, observed)
        # ``before`` and ``after`` are the member's applied index at the call's arrival and end. The leader
        # answers a keepalive, and may have applied all that was committed by the end (``ceiling``).
        last = call.ceiling if isinstance(call.request, LeaseKeepAliveRequest) else call.after
        failures = []
        for index in range(call.before, max(call.before, last) + 1):
            try:
                self._check_begun(self._begun_at(call, index), observed, config)
            except CheckFailed as failure:
                failures.append(failure)
            else:
                return
        raise failures[0]  # no index explains it; report the failure at its arrival

    def _check_is_possible(self, call: ApiCall, observed: Any) -> None:
        """Check what holds in every state: the header, the member's applied index, and the deadline."""
        succeeded = not is_error(observed)
        has_header = not isinstance(call.request, DefragmentRequest | SnapshotRequest | HealthCheckRequest)
        if succeeded and has_header:
            header = call.result.header
            if header is None or (header.cluster_id, header.member_id) != (CLUSTER_ID, call.member):
                raise mismatch(call, "its header does not name this cluster and member")
        if max(call.before, call.after) >= len(self._history.states):
            raise mismatch(call, "it had applied entries that are not committed")
        if succeeded and call.metadata.timeout_seconds == 0:
            raise mismatch(call, "its deadline had passed when it arrived")

    def _begun_at(self, call: ApiCall, index: int) -> ApiCall:
        """Return a call as if it had arrived when its member had applied the log up to ``index``.

        If authentication is off at that index, a unary call loses its credentials. A stream keeps them,
        because it looks at them again and again.
        """
        is_stream = type(call.request) not in UNARY_METHODS
        if call.user and not (self._history.states[index].auth.enabled or is_stream):
            return replace(call, before=index, metadata=NO_METADATA)
        return call if index == call.before else replace(call, before=index)

    def _check_begun(self, call: ApiCall, observed: Any, config: Config) -> None:
        """Check a call's result by the kind of its request, given that it began at index ``call.before``."""
        rejected = outcome(_check_on_arrival, self._history.states[call.before], call, config)
        if rejected is not None:
            if observed is not rejected and not _exceeds_a_limit(call, config):
                raise mismatch(call, f"the model rejects it with {_text(rejected)}")
        elif isinstance(call.request, MAINTENANCE):
            if problem := problem_with(call, observed, self._history):
                raise mismatch(call, problem)
        elif isinstance(call.request, LEASE_QUERIES):
            self._check_lease_query(call, observed, config)
        elif isinstance(call.request, auth.AuthenticateRequest):
            self._check_login(call, observed, config)
        elif isinstance(call.request, MemberListRequest) and not call.request.linearizable:
            self._check_own_members(call, observed)
        elif _is_read(call.request):
            self._check_read(call, observed)
        else:
            self._check_write(call, observed, config)

    # ---------------------------------------------------------------- reads and writes

    def _check_read(self, call: ApiCall, observed: Any) -> None:
        """Check that a read's result is the model's answer in some state that the read may have seen.

        Those are the states up to the member's applied index at the end of the call (``after``), from the one
        at its arrival (``before``).
        """

        def answer_in(state: State) -> Any:
            return answer_to(call.request, outcome(state.read, store_request_of(call.request), call.user))

        # A linearizable read must also see all that was committed when it was sent.
        oldest = call.before if _is_serializable(call.request) else max(call.floor, call.before)
        states = self._history.between(oldest, call.after)
        newest = states[0]
        if any(answer_in(state) == observed for state in states):
            return
        is_streaming_now = isinstance(call.request, RangeStreamRequest) and call.request.revision <= 0
        was_compacted = states[-1].store.revision < newest.store.compact_revision
        if observed is errors.Compacted and is_streaming_now and was_compacted:
            return  # a stream does not hold its revision between two chunks
        if observed is errors.Compacted:  # a txn may choose its branch before a compaction, and read after it
            for state in states:
                compacted = state.successor()
                compacted.store.compact_revision = newest.store.compact_revision
                if answer_in(compacted) is observed:
                    return
        # The result is wrong. Report it as stale if an older state explains it, and otherwise compare it with
        # the state at the revision that its header claims.
        stale_states = self._history.between(min(call.before, call.after), oldest)
        if any(answer_in(state) == observed for state in stale_states):
            raise mismatch(
                call, f"that is stale: index {oldest} was committed before the call", "linearizability"
            )
        header = None if is_error(observed) else getattr(observed, "header", None)
        revision = header.revision if header else None
        claimed = next((state for state in states if state.store.revision == revision), newest)
        raise _differs(call, answer_in(claimed), revision=claimed.store.revision)

    def _check_own_members(self, call: ApiCall, observed: Any) -> None:
        """Check a member list without a read barrier, which may include changes that are not committed."""
        if is_error(observed):
            raise mismatch(call, "the model allows it")
        states = self._history.between(call.before, call.after)
        known = [{(one.ID, one.isLearner) for one in state.cluster.listed()} for state in states]
        for configuration in call.configurations:
            known.append({(number, number in configuration.learners) for number in configuration.members})
        listed = {(one.ID, one.isLearner) for one in observed.members}
        if not set.intersection(*known) <= listed <= set.union(*known):
            raise mismatch(call, f"the model has the members {plain(states[0].cluster.listed())}")

    def _check_write(self, call: ApiCall, observed: Any, config: Config) -> None:
        """Check that a write has a log entry of its own with the same result, or was rightly refused.

        The entry must have been committed during the call: after index ``floor``, and up to ``ceiling``. It
        is then taken out of ``_unclaimed``, so that it cannot explain a second call.
        """
        writes = self._unclaimed.get(self._key_of(call, config), [])
        candidates = [write for write in writes if call.floor < write.index <= call.ceiling]
        candidates = [write for write in candidates if write.command.principal.user == call.user]
        if _error_of_malformed(call.request) is None:  # a malformed request must not be proposed
            for write in candidates:
                if answer_to(call.request, write.result) == observed:
                    writes.remove(write)
                    return
        if _exceeds_a_limit(call, config) or observed in self._refusals(call):
            return
        if not candidates:
            check = RESPONSE if is_error(observed) else "durability"
            raise mismatch(
                call, "no entry for it was committed meanwhile, and nothing else explains that", check
            )
        write = candidates[0]
        raise _differs(call, answer_to(call.request, write.result), log_index=write.index)

    def _check_login(self, call: ApiCall, observed: Any, config: Config) -> None:
        """Check that a login fails for a true reason, or that the password is right at its token's entry."""
        name, hashed = call.request.name, password_hash(call.request.password.encode())
        if is_error(observed):
            states = self._history.between(call.floor, call.after)
            if not any(outcome(state.auth.check_password, name, hashed) is observed for state in states):
                raise mismatch(call, "the model does not refuse it in that way")
            return
        writes = self._unclaimed.get(self._key_of(call, config), [])
        issuing = (write for write in writes if getattr(write.result, "token", "") == observed.token)
        write = next(issuing, None)
        if write is None or write.index <= call.floor:  # ``floor`` was committed before the call was sent
            raise mismatch(call, "no entry has issued that token meanwhile")
        refusal = outcome(self._history.states[write.index].auth.check_password, name, hashed)
        if refusal not in (None, errors.AuthNotEnabled):  # without authentication, the token is worthless
            raise _differs(call, refusal, log_index=write.index)
        writes.remove(write)

    def _refusals(self, call: ApiCall) -> list[Any]:
        """Return the errors with which a member may refuse to propose a write, after a read barrier.

        The member authorizes the user in some state between the read barrier and the end of the call. The
        credentials may date from that state, or from the arrival of the call.
        """
        states = self._history.between(max(call.floor, call.before), call.after)
        auth_revision_on_arrival = self._history.states[call.before].auth.revision
        refusals = []  # with None for each case in which the user is authorized
        request = store_request_of(call.request)
        for state in states:
            refusals.append(outcome(state.authorize, request, call.user))
            refusals.append(outcome(state.authorize, request, call.user, auth_revision_on_arrival))
        if None in refusals:
            refusals.append(_error_of_malformed(call.request))
        return refusals

    # ---------------------------------------------------------------- lease queries

    def _check_lease_query(self, call: ApiCall, observed: Any, config: Config) -> None:
        """Check a query that combines the leader's state with the member's own, each read at its own time."""
        # From the member's applied index at the arrival, to the highest committed index at the end.
        states = self._history.between(call.before, call.ceiling)
        newest, oldest = states[0], states[-1]
        denials = [outcome(_authorize_lease_query, state, call) for state in states]
        if is_error(observed):
            if observed not in denials:
                raise mismatch(call, "the model allows it")
            return
        # A query may take the keys from one state and the permissions from another, and a list of leases
        # even from many. Short of that, a denial is required if every state calls for one.
        has_same_permissions = all(state.auth is newest.auth for state in states)
        may_mix_states = isinstance(call.request, LeaseLeasesRequest) or not has_same_permissions
        if None not in denials and (len(states) == 1 or not may_mix_states):
            raise mismatch(call, f"the model rejects it with {_text(denials[0])}")
        if not oldest.store.revision <= observed.header.revision <= newest.store.revision:
            raise mismatch(call, "the member was not at that revision")
        if isinstance(call.request, LeaseLeasesRequest):
            _check_lease_list(call, observed, states)
        else:
            self._check_ttl(call, observed, config)

    def _check_ttl(self, call: ApiCall, observed: Any, config: Config) -> None:
        """Check the response to a keepalive, or to a query for a lease's remaining time."""
        lease, states = call.request.ID, self._history.between(call.floor, call.ceiling)
        # The granted TTL in each state that was committed during the call; 0 if the lease does not exist.
        ttls = [state.leases[lease].ttl if lease in state.leases else 0 for state in states]  # newest first
        is_query = isinstance(call.request, LeaseTimeToLiveRequest)
        granted_ttl = observed.grantedTTL if is_query else observed.TTL  # a keepalive returns the full TTL
        if lease != observed.ID or granted_ttl not in ttls:
            fact = f"has TTL {ttls[0]}" if ttls[0] else "does not exist"
            raise mismatch(call, f"in the model, lease {lease} {fact}")
        if observed.TTL not in self._lease_answers.during(call):
            raise mismatch(call, "no leader gave that answer while the call was in flight")
        if not is_query:
            return
        exists = granted_ttl != 0
        longest = granted_ttl + ceil(config.election_timeout / 1000)  # a new leader adds an election timeout
        is_possible = (0 <= observed.TTL <= longest) if exists else (observed.TTL == -1)
        if not is_possible:
            raise mismatch(call, "that remaining time is impossible")
        possible_keys = [state.keys_of(lease) if call.request.keys and exists else [] for state in states]
        if sorted(observed.keys) not in possible_keys:
            raise mismatch(call, f"the model has the keys {plain(possible_keys[0])}")


def _check_lease_list(call: ApiCall, observed: Any, states: list[State]) -> None:
    """Check a list of all leases. It is built in slices, so it may mix the ``states`` (newest first)."""
    listed = {lease.ID for lease in observed.leases}
    has_duplicates = len(listed) < len(observed.leases)
    leases_by_state = [set(state.leases) for state in states]
    in_all, in_any = set.intersection(*leases_by_state), set.union(*leases_by_state)
    if has_duplicates or not in_all <= listed <= in_any:
        raise mismatch(call, f"the model has the leases {plain(sorted(states[0].leases))}")


def _authorize_lease_query(state: State, call: ApiCall) -> None:
    """Raise the error of a user who lacks access to the keys of the leases that a query concerns."""
    request = call.request
    if isinstance(request, LeaseKeepAliveRequest):
        state.auth.check_user(call.user)
        leases, access = [request.ID], WRITE
    elif isinstance(request, LeaseTimeToLiveRequest):
        leases = [request.ID] if request.keys else []
        access = READ
    else:
        leases, access = list(state.leases), READ
    for lease in leases:
        if state.keys_of(lease):
            state.auth.check_user(call.user)
        if not state.allows_keys_of(lease, call.user, access):
            raise errors.PermissionDenied
