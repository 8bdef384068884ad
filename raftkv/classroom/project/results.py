"""The results of a grading, as text, JSON and JUnit."""

import textwrap
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftkv.classroom.project.situations import Situation
from raftkv.classroom.project.stages import STAGES, RuleStage
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Rule
from raftkv.lab.junit import Case, suite

WIDTH = 100

SITUATIONS = [one for stage in STAGES.values() if isinstance(stage, RuleStage) for one in stage.situations]


class Result(NamedTuple):
    """The result of a stage. ``status`` is passed, failed, skipped, or error if there is no verdict.

    For a failure, ``check`` is safety, progress or protocol, and ``observed`` is what happened. If the
    messages show which rule was broken, ``rule`` is its name and ``cause`` its statement. ``operations``
    counts a cluster's requests, and ``situations`` those that a rule stage passed. ``remarks`` are deviations
    that do no harm.
    """

    stage: int
    title: str
    status: str
    seconds: float = 0.0
    operations: int = 0
    check: str = ""
    observed: str = ""
    cause: str = ""
    report: str = ""
    rule: str = ""
    situations: int = 0
    remarks: tuple[str, ...] = ()
    repeat: str = ""
    points: float = 0
    max_points: float = 0

    def __str__(self) -> str:
        head, stage = f"stage {self.stage}, {self.title}: {self.status}", STAGES[self.stage]
        if self.report and isinstance(stage, RuleStage):
            head += f" ({self.situations} of {len(stage.situations)} situations, {self.seconds:.1f} s)"
        elif self.report:
            head += f" ({self.operations} requests, {self.seconds:.1f} s)"
        lines = [f"remark: {remark}" for remark in self.remarks]
        has_failed = self.status in ("failed", "error")
        if self.cause:
            lines.append(f"rule: {self.cause}")
        if has_failed:
            lines += f"{self.check or 'no verdict'}: {self.observed}".splitlines()
        lines = [part for line in lines for part in _wrap(line)]
        if has_failed and self.report:
            lines.append(f"report: {self.report}")
        if has_failed:
            lines.append(f"repeat: {self.repeat}")
        return "\n  ".join([head, *lines])


def _wrap(line: str) -> list[str]:
    """Break a line of prose. An indented one is a message, and stays whole."""
    if line.startswith(" "):
        return [line]
    return textwrap.wrap(
        line, WIDTH, subsequent_indent="    ", break_long_words=False, break_on_hyphens=False
    )


@dataclass
class Grading:
    """The results so far, and what is known about each rule.

    ``undocumented`` says how the node's messages differ from the documented ones, if they do. ``was_watched``
    is whether a cluster stage has passed with the invariants checked on its messages.
    """

    seed: int
    results: list[Result] = field(default_factory=list)
    undocumented: str = ""
    passed_situations: list[Situation] = field(default_factory=list)
    broken: set[Rule] = field(default_factory=set)
    was_watched: bool = False

    def status(self, rule: Rule) -> str:
        """Return broken, held, partly tested or not tested. A rule has held if all its situations passed."""
        passed = sum(rule in situation.rules for situation in self.passed_situations)
        total = sum(rule in situation.rules for situation in SITUATIONS)
        if rule in self.broken:
            return "broken"
        # A rule without situations is an invariant, which only the cluster stages test.
        has_held = passed == total if total else self.was_watched
        if has_held:
            return "held"
        return "partly tested" if passed else "not tested"

    def as_object(self) -> dict[str, Any]:
        """Return the contents of results.json."""
        rules = [
            {"rule": one.title, "section": one.section, "text": one.text, "status": self.status(one)}
            for one in Rule
        ]
        return {
            "passed": sum(one.status == "passed" for one in self.results),
            "total": len(self.results),
            "score": sum(one.points for one in self.results),
            "max_score": sum(one.max_points for one in self.results),
            "seed": self.seed,
            "stages": [one._asdict() for one in self.results],
            "undocumented": self.undocumented,
            "rules": rules,
        }

    def junit(self) -> bytes:
        """Return a case for each stage. A skipped stage is a failure, so that no autograder awards it."""
        junit_kinds = {"passed": "", "failed": "failure", "skipped": "failure", "error": "error"}
        cases = [
            Case(
                f"stage {result.stage}: {result.title}",
                junit_kinds[result.status],
                f"{result.observed}\n{result.cause}".strip(),
            )
            for result in self.results
        ]
        return suite("raft project", sum(result.seconds for result in self.results), cases)

    def summary(self) -> str:
        """Return which rules were tested, and the score."""
        lines = []
        for status in ("broken", "held", "partly tested", "not tested"):
            titles = [one.title for one in Rule if self.status(one) == status]
            names = f"all {len(titles)}" if len(titles) == len(Rule) else ", ".join(titles)
            heading = "rules that held" if status == "held" else f"rules {status}"
            if titles:
                lines += _wrap(f"{heading}: {names}")
        if self.undocumented:
            lines += _wrap(f"The rules need the documented messages, but {self.undocumented.splitlines()[0]}")
        lines.append("never tested: fsync, snapshots, membership changes")
        totals = self.as_object()
        has_points = any(one.max_points != 1 for one in self.results)
        score = f", {totals['score']:g} of {totals['max_score']:g} points" if has_points else ""
        return "\n".join(
            [*lines, f"{totals['passed']} of {totals['total']} stages passed{score}; seed {self.seed}"]
        )
