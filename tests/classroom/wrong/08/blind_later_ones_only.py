# breaks leader_counts_itself
"""The heartbeat that a read waits for has to be exceeded, not reached."""

from raftkv.classroom.exercises.ex08_reads import AccountWithoutRetries, RaftWithoutReads, Round


class MyRaft(RaftWithoutReads):
    def may_read(self) -> bool:
        return self.log.term(self.commit_index) == self.current_term

    def begin_round(self) -> Round:
        index = self.commit_index
        return Round(self.send_round(), index)

    def is_confirmed(self, round_: Round) -> bool:
        voters = self.configuration.voters
        return sum(self.answered(one) > round_.number for one in voters) > len(voters) // 2


class MyAccount(AccountWithoutRetries):
    def apply(self, client: str, number: int, amount: int) -> int:
        last, answer = self.sessions.get(client, (0, 0))
        if number > last:
            answer = self.deposit(amount)
            self.sessions[client] = (number, answer)
        return answer
