"""Exercise 8: ReadIndex. Run ``raftkv learn check 8`` to test it, ``raftkv learn hint 8`` for help."""

from raftkv.classroom.exercises.ex08_reads import AccountWithoutRetries, RaftWithoutReads, Round


class MyRaft(RaftWithoutReads):
    """A Raft core that serves reads with your ReadIndex (paper §8, thesis §6.4)."""

    def may_read(self) -> bool:
        """Return whether this leader's commitIndex is known to cover every committed entry.

        ``self.commit_index`` is commitIndex, ``self.current_term`` is currentTerm, and
        ``self.log.term(index)`` returns the term of an entry. Reads wait while this returns False.
        """
        raise NotImplementedError

    def begin_round(self) -> Round:
        """Start confirming that this server is still the leader. The reads wait for the returned round.

        ``self.send_round()`` sends a heartbeat to every follower and returns the round's number. Return
        ``Round(number, index)``, with that number and the read index.
        """
        raise NotImplementedError

    def is_confirmed(self, round_: Round) -> bool:
        """Return whether the reads that wait for ``round_`` may be served. Called after each reply.

        ``self.answered(member)`` returns the latest round that a server has acknowledged; the leader
        acknowledges its own rounds immediately. Only ``self.configuration.voters`` count, and
        the leader, ``self.node_id``, need not be one. The round's number is ``round_.number``.
        """
        raise NotImplementedError


class MyAccount(AccountWithoutRetries):
    """A state machine that executes a retried command only once (paper §8, thesis §6.3)."""

    def apply(self, client: str, number: int, amount: int) -> int:
        """Execute a client's command unless it is a duplicate, and return the response.

        A client gives its commands the serial numbers 1, 2, 3, and sends the next one only after it has the
        previous response. ``self.deposit(amount)`` executes a command and returns the response. Use
        ``self.sessions`` (a dict) to map each client to ``(number, response)``; snapshots save it.
        """
        raise NotImplementedError
