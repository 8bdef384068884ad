"""Half of an even number is enough while no membership change is uncommitted."""

from raftkv.classroom.exercises.ex08_reads import AccountWithoutRetries, RaftWithoutReads, Round


class MyRaft(RaftWithoutReads):
    def may_read(self) -> bool:
        return self.log.term(self.commit_index) == self.current_term

    def begin_round(self) -> Round:
        index = self.commit_index
        return Round(self.send_round(), index)

    def is_confirmed(self, round_: Round) -> bool:
        numbers = sorted(self.answered(one) for one in self.configuration.voters)
        is_committed = self.status().configuration_index <= self.commit_index
        return numbers[(len(numbers) - (not is_committed)) // 2] >= round_.number


class MyAccount(AccountWithoutRetries):
    def apply(self, client: str, number: int, amount: int) -> int:
        last, answer = self.sessions.get(client, (0, 0))
        if number > last:
            answer = self.deposit(amount)
            self.sessions[client] = (number, answer)
        return answer
