"""The check for deduplication, with retrying clients and snapshots."""

from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.exercises.ex08_reads.account import AccountWithoutRetries
from raftkv.classroom.script import Broken, Stage
from raftkv.classroom.script_check import ScriptCheck, read_properties
from raftkv.lab.rafttest.cluster import Impossible

BEGIN = "account"

PROPERTIES = read_properties(Path(__file__).with_name("retries.txt"))

SNAPSHOT_SHARE = 0.1
"""The share of snapshots among the commands of a random script."""


class Account(AccountWithoutRetries):
    """The reference implementation. The real store does the same in ``raftkv.server.state.dedup``."""

    def apply(self, client: str, number: int, amount: int) -> int:
        """Execute a new command, and answer a duplicate from the client's session."""
        latest, response = self.sessions.get(client, (0, 0))
        if number > latest:
            response = self.deposit(amount)
            self.sessions[client] = number, response
        return response


class AccountStage:
    """Test harness that applies commands to an account and tracks the expected responses."""

    def __init__(self, code: type[AccountWithoutRetries]) -> None:
        self.lines: list[str] = []
        self._code, self._account = code, code()
        self._balance, self._restored = 0, False
        self.answers: dict[tuple[str, int], int] = {}  # the original response to each command

    def do(self, command: str) -> None:
        """Run ``anna 2 deposits 5`` (serial number 2, new or a duplicate) or ``snapshot`` (restore)."""
        self.lines.clear()
        if command == "snapshot":
            self._restore()
            return
        client, number, _, amount = command.split()
        self._apply(client, int(number), int(amount))

    def _restore(self) -> None:
        before, self._account = self._account, self._code()
        self._account.balance, self._account.sessions = before.balance, dict(before.sessions)
        self._restored = True
        self.lines.append("the account is restored from its snapshot")

    def _apply(self, client: str, number: int, amount: int) -> None:
        """Apply a command, new or a duplicate. Raises Broken if the balance or the response is wrong."""
        newest = self.newest(client)
        if number > newest + 1:
            raise Impossible(f"{client} waits for each response before it sends the next command")
        answer = self._account.apply(client, number, amount)
        if number > newest:
            self._balance += amount
            self.answers[client, number] = self._balance
        self.lines.append(f"{client} receives {answer}, the balance is {self._account.balance}")
        if self._account.balance != self._balance:
            has_other_clients = any(name != client for name, _ in self.answers)
            if number < newest:
                claim = "late_copy"
            elif number == newest and self._restored:
                claim = "survives_snapshot"
            elif number > newest and has_other_clients:
                claim = "clients_are_apart"
            else:
                claim = "applied_once"
            got, expected = f"the balance is {self._account.balance}", f"the balance is {self._balance}."
            raise Broken(PROPERTIES[claim], got, expected=expected)
        right = self.answers[client, number]
        if answer != right and number >= newest:  # no client waits for the response to an older command
            raise Broken(
                PROPERTIES["same_answer"],
                f"{client} receives {answer}",
                expected=f"{client} receives {right}.",
            )

    def newest(self, client: str) -> int:
        """Return the serial number of a client's latest command, or 0."""
        return max((number for name, number in self.answers if name == client), default=0)

    def status(self) -> list[str]:
        return [f"balance {self._account.balance}"]


def _next_commands(done: tuple[str, ...]) -> Iterator[str]:
    """Yield each command that may follow ``done``: a client's duplicate, its next deposit, or a snapshot."""
    for client, amounts in (("anna", (5, 5, -10, 1, 2)), ("bert", (0, 2, 5, 1, 2))):
        # Each serial number has a fixed amount, so a duplicate is the same text and counts once.
        sent = len({command for command in done if command.startswith(client)})
        yield from (f"{client} {number + 1} deposits {amounts[number]}" for number in range(sent + 1))
    if done and done[-1] != "snapshot":
        yield "snapshot"


class Retries(ScriptCheck):
    """The check for a class ``MyAccount``."""

    runs = "apply"

    def __init__(self, cases: Path) -> None:
        super().__init__("MyAccount", AccountWithoutRetries, ("apply",), Account, cases, seeds=40)

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> AccountStage:
        return AccountStage(code)

    def short_scripts(self) -> Iterator[tuple[str, ...]]:
        """Yield every sequence of up to five commands of two clients, duplicates and snapshots.

        The amounts repeat, and some make the response 0.
        """
        sequences: list[tuple[str, ...]] = [()]
        for _ in range(5):
            sequences = [(*done, command) for done in sequences for command in _next_commands(done)]
            yield from ((BEGIN, *done) for done in sequences if done[-1] != "snapshot")

    def begin(self, seed: int) -> str:
        return BEGIN

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        assert isinstance(stage, AccountStage), "see stage()"
        amounts: dict[tuple[str, int], int] = {}  # a duplicate has the amount of its original
        for _ in range(30):
            client = rng.choice(("anna", "bert", "cleo"))
            newest = stage.newest(client)
            number = max(1, newest + rng.choice((1, 1, 0, 0, -1)))  # new, retried or a late copy
            if rng.random() < SNAPSHOT_SHARE:
                yield "snapshot"
            else:
                amount = amounts.setdefault((client, number), rng.randrange(1, 10))
                yield f"{client} {number} deposits {amount}"
