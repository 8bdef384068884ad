"""``is_confirmed`` asks ``may_read`` again and uses a note of ``begin_round``; a response is recomputed."""

from raftkv.classroom.exercises.ex08_reads import AccountWithoutRetries, RaftWithoutReads, Round


class MyRaft(RaftWithoutReads):
    def may_read(self) -> bool:
        return self.log.term(self.commit_index) == self.current_term

    def begin_round(self) -> Round:
        self.awaited = self.send_round()
        return Round(self.awaited, self.commit_index)

    def is_confirmed(self, round_: Round) -> bool:
        voters = self.configuration.voters
        count = sum(self.answered(voter) >= self.awaited for voter in voters)
        return self.may_read() and 2 * count > len(voters)


class MyAccount(AccountWithoutRetries):
    def apply(self, client: str, number: int, amount: int) -> int:
        if client not in self.sessions or number > self.sessions[client][0]:
            self.sessions[client] = number, self.deposit(amount) - amount
        return self.sessions[client][1] + amount
