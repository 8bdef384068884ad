"""Checks of simple tokens against the reference model: a valid one is accepted, and no other.

A token is valid from its entry until its user is deleted, the password changes or authentication is disabled.
A member also forgets it after ``--auth-token-ttl`` without use, a restart, or the installation of a snapshot.
"""

from math import inf

from raftkv.errors import InvalidAuthToken
from raftkv.lab.sim.api.check_calls import IGNORING_TOKENS, mismatch
from raftkv.lab.sim.api.history import History
from raftkv.lab.sim.api.record import ApiRecord
from raftkv.lab.sim.world.calls import ApiCall

CHECK = "model token"


class TokenCheck:
    """Checks the calls that carry a token. The methods raise CheckFailed."""

    def __init__(self, history: History, record: ApiRecord) -> None:
        self._history = history
        self._record = record
        self._uses: dict[tuple[int, str], list[ApiCall]] = {}  # by member and token
        streams = [stream.wire.call for stream in (*record.watch_streams, *record.observers)]
        for call in (*record.calls, *streams):
            has_arrived = call.config is not None
            if call.metadata.token and has_arrived and not isinstance(call.request, IGNORING_TOKENS):
                self._uses.setdefault((call.member, call.metadata.token), []).append(call)

    def run(self) -> None:
        """Check every call whose token was accepted or refused."""
        for (_, token), uses in self._uses.items():
            for call in uses:
                if isinstance(call.result, InvalidAuthToken):
                    self._check_refused(call, token, uses)
                elif self._was_accepted(call):
                    self._check_accepted(call, token, uses)

    def _was_accepted(self, call: ApiCall) -> bool:
        """Return whether a call succeeded while authentication was enabled throughout."""
        if call.result is None or isinstance(call.result, Exception):
            return False
        return all(state.auth.enabled for state in self._history.between(call.before, call.ceiling))

    def _check_accepted(self, call: ApiCall, token: str, uses: list[ApiCall]) -> None:
        """Check that an accepted token was neither revoked nor expired, given its ``uses`` at that member."""
        assert call.config is not None, "the call has arrived"
        if not any(token in state.auth.tokens for state in self._history.between(call.before, call.ceiling)):
            raise mismatch(call, "its token had been revoked", CHECK)
        earlier_uses = [use for use in uses if use is not call and use.clock_before <= call.clock_before]
        # Any earlier use may have restarted the token's TTL, so the idle time counts from the latest. Without
        # one, the TTL began at some tick after the token was applied, which a pause can delay.
        if any(map(self._was_accepted, earlier_uses)):
            last_used = max(use.clock_after or inf for use in earlier_uses)  # inf if one has not ended
            idle_seconds = call.clock_before - last_used
            if idle_seconds > call.config.auth_token_ttl:
                raise mismatch(call, f"its token had been unused there for {idle_seconds:.1f} s", CHECK)

    def _check_refused(self, call: ApiCall, token: str, uses: list[ApiCall]) -> None:
        """Check that a refused token was revoked, lost in a restart or snapshot, or unused for too long.

        ``uses`` are the calls with this token at the same member. All clock times are that member's.
        """
        assert call.config is not None and call.clock_after is not None, "the member has answered"
        _secret, _, index = token.rpartition(".")  # a token ends in the log index of its entry
        issued_at = int(index)
        states = self._history.between(call.before, max(call.after, issued_at))
        is_revoked = token not in states[0].auth.tokens or not all(state.auth.enabled for state in states)
        if is_revoked or issued_at <= call.tokens_lost_up_to:
            return
        # The member's countdown began when it applied the token, and again with each call that it accepted.
        starts = [self._record.clock_when_applied(call.member, issued_at)]
        # Only unary calls count, since a stream sends its token only once, when it opens. A call is unary if
        # the member's answer is also the client's result.
        unary_calls = [use for use in uses if use.answer is use.result]
        starts += [use.clock_before for use in unary_calls if self._was_accepted(use)]
        if call.clock_after - max(starts) < call.config.auth_token_ttl:
            raise mismatch(call, "its token was valid", CHECK)
