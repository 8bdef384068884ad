"""The check of the state machine: clients that repeat themselves, and snapshots."""

from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.claims import Claim
from raftkv.classroom.exercises.ex08_reads.account import AccountWithoutRetries
from raftkv.classroom.script import Broken, Stage
from raftkv.classroom.script_check import ScriptCheck
from raftkv.lab.rafttest.group import Impossible

BEGIN = "account"

APPLIED_ONCE = Claim("applied_once", "§6.3", "A command changes the state once, on every member.")
SAME_ANSWER = Claim("same_answer", "§6.3", "Who repeats a command is answered as the first time.")


class Account(AccountWithoutRetries):
    """What raftkv does, told by the same method; its own table is ``raftkv.server.state.dedup``."""

    def apply(self, client: str, number: int, amount: int) -> int:
        """See there."""
        if number > self.sessions.get(client, (0, 0))[0]:
            self.sessions[client] = number, self.deposit(amount)
        return self.sessions[client][1]


class Bank:
    """The stage: the log feeds an account, and the clients remember what they were told."""

    def __init__(self, code: type[AccountWithoutRetries]) -> None:
        self.lines: list[str] = []
        self._code, self._account = code, code()
        self._balance = 0
        self.answers: dict[tuple[str, int], int] = {}  # of all commands so far, the first time they came

    def do(self, command: str) -> None:
        """``anna 2 deposits 5``: her second command, new or not. ``snapshot``: a member starts from one."""
        self.lines.clear()
        if command == "snapshot":
            self._restore()
            return
        client, number, _, amount = command.split()
        self._apply(client, int(number), int(amount))

    def _restore(self) -> None:
        before, self._account = self._account, self._code()
        self._account.balance, self._account.sessions = before.balance, dict(before.sessions)
        self.lines.append("the account is loaded from its snapshot")

    def _apply(self, client: str, number: int, amount: int) -> None:
        newest = self.newest(client)
        if number > newest + 1:
            raise Impossible(f"{client} waits for the answer to each command before the next")
        answer = self._account.apply(client, number, amount)
        if number > newest:
            self._balance += amount
            self.answers[client, number] = self._balance
        self.lines.append(f"{client} is told {answer}, the balance is {self._account.balance}")
        if self._account.balance != self._balance:
            raise Broken(
                APPLIED_ONCE, f"the balance is {self._account.balance}, where {self._balance} is due"
            )
        due = self.answers[client, number]
        if answer != due and number >= newest:  # nobody waits for the answer to an older one
            raise Broken(SAME_ANSWER, f"{client} is told {answer}, where {due} is due")

    def newest(self, client: str) -> int:
        """Return the number of a client's last command."""
        return max((number for name, number in self.answers if name == client), default=0)

    def status(self) -> list[str]:
        """See ``Stage``."""
        return [f"balance {self._account.balance}"]


class Retries(ScriptCheck):
    """Checks a class ``MyAccount``."""

    def __init__(self, cases: Path) -> None:
        super().__init__("MyAccount", AccountWithoutRetries, ("apply",), Account, cases, seeds=40)

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> Bank:
        """See ``ScriptCheck``."""
        return Bank(code)

    def begin(self, seed: int) -> str:
        """See ``ScriptCheck``."""
        return BEGIN

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        """See ``ScriptCheck``."""
        assert isinstance(stage, Bank), "see stage()"
        for _ in range(30):
            client = rng.choice(("anna", "bert", "cleo"))
            newest = stage.newest(client)
            number = max(1, newest + rng.choice((1, 1, 0, 0, -1)))
            yield "snapshot" if rng.random() < 0.1 else f"{client} {number} deposits {rng.randrange(1, 10)}"
