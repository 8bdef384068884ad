"""Base class for the second part of exercise 8: a state machine without deduplication."""

from raftkv.classroom.exercise import NotWritten


class AccountWithoutRetries:
    """A bank account as a replicated state machine. Every server applies the committed commands in log order.

    A snapshot saves only ``balance`` and ``sessions``.
    """

    def __init__(self) -> None:
        self.balance = 0
        self.sessions: dict[str, tuple[int, int]] = {}
        """For the student to fill: each client's latest serial number and its response."""

    def apply(self, client: str, number: int, amount: int) -> int:
        """Execute a client's command unless it is a duplicate, and return the response."""
        raise NotWritten("apply")

    def deposit(self, amount: int) -> int:
        """Add to the balance and return the new balance. Provided for the student to call."""
        self.balance += amount
        return self.balance
