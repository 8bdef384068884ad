# breaks own_term_first
"""The only voter does not wait, although it may have restarted with an old commitIndex."""

from raftkv.classroom.exercises.ex08_reads import AccountWithoutRetries, RaftWithoutReads, Round


class MyRaft(RaftWithoutReads):
    def may_read(self) -> bool:
        return len(self.configuration.voters) == 1 or self.log.term(self.commit_index) == self.current_term

    def begin_round(self) -> Round:
        index = self.commit_index
        return Round(self.send_round(), index)

    def is_confirmed(self, round_: Round) -> bool:
        voters = self.configuration.voters
        return 2 * sum(self.answered(voter) >= round_.number for voter in voters) > len(voters)


class MyAccount(AccountWithoutRetries):
    def apply(self, client: str, number: int, amount: int) -> int:
        last, answer = self.sessions.get(client, (0, 0))
        if number > last:
            answer = self.deposit(amount)
            self.sessions[client] = number, answer
        return answer
