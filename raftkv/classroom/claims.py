"""What an answer is held to, by the names that cards use."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from raftkv.lab.invariants.rules import RULES, Rule


class Claim(NamedTuple):
    """Something that has to hold. ``section`` is one of the thesis, or ``CONTRACT``."""

    name: str
    section: str
    text: str


IN_THE_THESIS = {
    "5": "3",
    "5.1": "3.3",
    "5.2": "3.4",
    "5.3": "3.5",
    "5.4": "3.6",
    "5.4.1": "3.6.1",
    "5.4.2": "3.6.2",
    "5.4.3": "3.6.3",
    "5.5": "3.7",
    "5.6": "3.9",
    "6": "4",
    "7": "5",
    "8": "6",
}
"""Sections of the Raft paper, and those of the thesis that say the same."""


def claims_in(section: str, claims: Iterable[Claim]) -> list[Claim]:
    """Return those of a section, like ``5.4.1``, of the thesis or of the paper, and of all below it."""
    meant = [re.escape(one) for one in (section, IN_THE_THESIS.get(section)) if one]
    return [claim for claim in claims if re.match(rf"§({'|'.join(meant)})(?!\d)", claim.section)]


def claim_of(rule: Rule) -> Claim:
    """Return a rule of the thesis as a claim."""
    return Claim(rule.name, rule.section, rule.text)


CONTRACT = "contract"
"""Of claims about how a core behaves to who calls it, and not about Raft: ``raftkv.raft.contract``."""

LOADS = Claim("file_loads", CONTRACT, "The file is a Python module with what the exercise asks for.")
WRITTEN = Claim("written", CONTRACT, "Each rule that is yours to write is written.")
RIGHT_TYPE = Claim("right_type", CONTRACT, "A rule returns what its signature says.")
NO_EXCEPTION = Claim("no_exception", CONTRACT, "Whatever arrives, your code raises nothing.")
RETURNS = Claim("returns", CONTRACT, "A call ends; it waits for nothing.")
PURE = Claim("pure", CONTRACT, "A core reads no clock, draws no chance of its own, touches no file.")
REPEATABLE = Claim("repeatable", CONTRACT, "The same calls lead to the same effects, also the next time.")
NO_BREAKPOINT = Claim("no_breakpoint", CONTRACT, "A check runs unattended: it cannot stop in a debugger.")
PROGRESS = Claim("progress", "§3.9", "When faults end, the members elect a leader and go on.")

CLAIMS = {
    claim.name: claim
    for claim in (
        *map(claim_of, RULES),
        *(LOADS, WRITTEN, RIGHT_TYPE, NO_EXCEPTION, RETURNS, PURE, REPEATABLE, NO_BREAKPOINT, PROGRESS),
    )
}
"""All that are not of one exercise alone."""
