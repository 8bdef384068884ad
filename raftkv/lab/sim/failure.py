"""A failed check as data. Reports read these fields, and never the wording of a description."""

from typing import NamedTuple, TypedDict, Unpack


class Facts(NamedTuple):
    """The subjects of a failure. A field that does not apply is 0 or empty."""

    members: tuple[int, ...] = ()
    """The members involved. The first is the one at fault, if the check can tell."""
    log_index: int = 0
    revision: int = 0
    client: int = 0
    request: str = ""
    """The client's request, as text."""
    call: int = 0
    """The number of that request among all calls of the run, from 1."""
    operation: int = 0
    """The number of the client's operation among all of the run, from 1. A background call is in none."""
    answer: str = ""
    """The response that was rejected, as text."""
    summary: str = ""
    """One sentence for the top of the report, if the check has no fixed one."""
    is_wrong_step: bool = False
    """Whether the check rejected the very step in which it failed. Otherwise it saw a later symptom."""
    is_exception: bool = False


class FactFields(TypedDict, total=False):
    """The fields of ``Facts`` as keyword arguments."""

    members: tuple[int, ...]
    log_index: int
    revision: int
    client: int
    request: str
    call: int
    operation: int
    answer: str
    summary: str
    is_wrong_step: bool
    is_exception: bool


NO_FACTS = Facts()


class CheckFailed(Exception):
    """A failed check: its name ``check``, its description ``detail``, and its time ``at`` (None for now)."""

    def __init__(self, check: str, detail: str, at: float | None = None, **facts: Unpack[FactFields]) -> None:
        super().__init__(f"{check}: {detail}")
        self.at = at
        self.check = check
        self.detail = detail
        self.facts = Facts(**facts)
