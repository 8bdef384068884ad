"""The properties that answers are checked against, and their sections in the paper and the thesis."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from raftkv.lab.invariants.rules import PAPER_SECTIONS, RULES, THESIS_SECTIONS, Rule


class Claim(NamedTuple):
    """A property that an answer must satisfy.

    ``section`` is a section of the thesis, or a label such as ``CONTRACT``. ``cite`` adds the paper's section
    for display.
    """

    name: str
    section: str
    text: str


def cite(section: str) -> str:
    """Expand a ``Claim.section`` for display: ``§3.4`` becomes ``paper §5.2, thesis §3.4``."""

    def both(found: re.Match[str]) -> str:
        paper = PAPER_SECTIONS.get(found.group())
        thesis = f"thesis {found.group().capitalize()}"
        return f"paper {paper}, {thesis}" if paper else thesis

    return re.sub(r"(§|figure )[\d.]+", both, section)


def claims_in(section: str, claims: Iterable[Claim]) -> list[Claim]:
    """Return the properties under a section of the paper or the thesis, such as ``5.4.1``."""
    numbers = [re.escape(number) for number in (section, THESIS_SECTIONS.get(section)) if number]
    return [claim for claim in claims if re.match(rf"§({'|'.join(numbers)})(?!\d)", claim.section)]


def claim_of(rule: Rule) -> Claim:
    """Convert an invariant to a ``Claim``. The course says server for a member, as the paper does."""
    return Claim(rule.name, rule.section, re.sub(r"\bmember(?=s?\b)", "server", rule.text))


CONTRACT = "contract"
"""Section label for properties of the core's interface (``raftkv.raft.contract``) rather than of Raft."""

LOADS = Claim(
    "file_loads", CONTRACT, "The file is a valid Python module that defines what the exercise asks for."
)
WRITTEN = Claim("written", CONTRACT, "Every part of the exercise is implemented.")
RIGHT_TYPE = Claim("right_type", CONTRACT, "A method returns the type that its signature declares.")
NO_EXCEPTION = Claim("no_exception", CONTRACT, "Your code raises no unexpected exception on any input.")
VALID_VALUES = Claim(
    "valid_values",
    CONTRACT,
    "What your code returns, stores and sends has the type and range that the stub gives.",
)
NO_VERDICT = Claim("no_verdict", CONTRACT, "raftkv finishes its check without an exception of its own.")
RETURNS = Claim("returns", CONTRACT, "Every call returns without blocking.")
PURE = Claim("pure", CONTRACT, "A core does not read the clock, use its own randomness or do I/O.")
REPEATABLE = Claim("repeatable", CONTRACT, "The same sequence of calls always has the same effects.")
NO_BREAKPOINT = Claim("no_breakpoint", CONTRACT, "A check runs unattended, so it cannot stop in a debugger.")
PROGRESS = Claim("progress", "§3.9", "Once all faults end, the cluster elects a leader and commits entries.")

CLAIMS = {
    claim.name: claim
    for claim in (
        *map(claim_of, RULES),
        LOADS,
        WRITTEN,
        RIGHT_TYPE,
        NO_EXCEPTION,
        RETURNS,
        PURE,
        REPEATABLE,
        NO_BREAKPOINT,
        PROGRESS,
        VALID_VALUES,
        NO_VERDICT,
    )
}
"""The properties that all exercises share, by name."""

SANDBOX_RULES = """\
Grading runs the whole file in a sandbox. Imports, your own tests and a debug switch cost nothing there.
Its directory is empty, and a file that you write there is discarded. If an answer uses other files, a thread,
the network or another program, the sandbox stops it, and your teacher has to decide."""

REASONS = {
    NO_EXCEPTION.name: """\
An exception stops the server. The report shows a state that a real cluster can reach, and the same input
would stop the other servers too. `raftkv learn pdb N` stops in your code there.""",
    VALID_VALUES.name: "raftkv uses your values as they are, and cannot go on with others.",
    NO_VERDICT.name: """\
This may be a bug in raftkv. It can also follow from a None where a number belongs,
or an index beyond the log. If your code has neither, please report it.""",
    RIGHT_TYPE.name: "A path without `return` gives None, and `a and b` gives one of its operands.",
    RETURNS.name: "A server does one thing at a time. While a call runs, it answers nobody.",
    PURE.name: f"""\
The host supplies time, randomness and storage, so that a run can be repeated exactly.

{SANDBOX_RULES}""",
}
"""Why the shared properties of the contract must hold. An exercise's ``text.md`` explains those of Raft."""
