"""What a student's file has of this exercise; where it is graded, this stands in the place of the package."""

from typing import Any

from raftkv.classroom.answer import Answer
from raftkv.classroom.claims import Claim
from raftkv.classroom.exercises.ex13_tester.recording import Replay
from raftkv.classroom.grading.values import unpack
from raftkv.classroom.script import Broken, judged
from raftkv.lab.invariants.ledger import Ledger, Step
from raftkv.lab.invariants.rules import Check, Rule, RuleViolated
from raftkv.lab.invariants.triggers import ALL

__all__ = ["Ledger", "Step", "rule"]

SECTION = "yours"
"""Where the rules of a student are from."""


def rule(check: Check) -> Rule:
    """Make a rule of a function of a step and the ledger that returns what is wrong, or None."""
    text = check.__doc__ or check.__name__.replace("_", " ")
    return Rule(check.__name__, SECTION, text, whole_cluster=True, check=check, concerns=ALL)


def rules_in(answer: Answer) -> list[Rule]:
    """Return the rules of a student's file."""
    return [value for value in vars(answer.module).values() if isinstance(value, Rule)]


def place_of_rule(one: Rule, file: str) -> str:
    """Return where a rule is."""
    return f"{file}:{one.check.__code__.co_firstlineno} {one.name}"


class Witness:
    """Answers what is asked of a submission that is locked up."""

    def __init__(self, answer: Answer) -> None:
        self._answer, self._rules = answer, rules_in(answer)
        self._replay = Replay(self._rules)

    def __call__(self, verb: str, *rest: Any) -> Any:
        """Return how many rules there are, and the scenarios; or look at what happened."""
        if verb == "what":
            return len(self._rules), getattr(self._answer.module, "SCENARIOS", "")
        return self._look(*rest)

    def _look(self, film: bytes) -> None:
        """Let the rules look. Raises Broken if one has something to say, or fails."""
        try:
            self._replay.hear(unpack(film))
        except RuleViolated as error:
            one, detail = error.violation.rule, error.violation.detail
            text = f"n{error.violation.node_id}: {detail}"
            raise Broken(Claim(one.name, SECTION, one.text), text, self._place(one)) from None
        except Exception as error:  # noqa: BLE001 (whatever a student's rule may raise)
            claim, detail, place, _ = judged(error, (), self._answer.path)
            raise Broken(claim, detail.removesuffix("."), place) from None

    def _place(self, one: Rule) -> str:
        return place_of_rule(one, self._answer.path.name)
