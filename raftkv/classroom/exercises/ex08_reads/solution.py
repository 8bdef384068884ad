"""Exercise 8: reference solution."""

from raftkv.classroom.exercises.ex08_reads import AccountWithoutRetries, RaftWithoutReads, Round


class MyRaft(RaftWithoutReads):
    """Confirms its leadership with a majority before it serves a read."""

    def may_read(self) -> bool:
        """Wait until an entry of the current term is committed, which commits all earlier ones."""
        return self.log.term(self.commit_index) == self.current_term

    def begin_round(self) -> Round:
        """Save the read index, and then send heartbeats that are newer than the reads."""
        index = self.commit_index
        return Round(self.send_round(), index)

    def is_confirmed(self, round_: Round) -> bool:
        """Require a majority of the voters to acknowledge this round or a later one."""
        voters = self.configuration.voters
        return 2 * sum(self.answered(voter) >= round_.number for voter in voters) > len(voters)


class MyAccount(AccountWithoutRetries):
    """Stores each client's latest serial number and its response."""

    def apply(self, client: str, number: int, amount: int) -> int:
        """Execute a new command, and answer a duplicate from the client's session."""
        last, answer = self.sessions.get(client, (0, 0))
        if number > last:
            answer = self.deposit(amount)
            self.sessions[client] = number, answer
        return answer
