"""The timeline of a core-only schedule, for ``sim replay``."""

from collections.abc import Sequence
from typing import Any

from raftkv.errors import ConfigError
from raftkv.lab.invariants.rules import RuleViolated, Violation
from raftkv.lab.rafttest.cluster import CoreMaker
from raftkv.lab.rafttest.playback import Playback
from raftkv.lab.sim.report.headline import headline
from raftkv.lab.sim.report.script_timeline import ScriptTimeline
from raftkv.lab.sim.scenario import member_name
from raftkv.lab.sim.search.core_tier import run_schedule
from raftkv.viewer import Document


def record_schedule(commands: Sequence[str], make: CoreMaker, target: str) -> Document:
    """Run a schedule and return its ``raftkv.viewer`` document, with one chapter for each command.

    ``target`` is the seed or file, for the title. Raises ConfigError if the cores cannot be created.
    """
    timelines: list[ScriptTimeline] = []
    violations: list[Violation] = []

    def play(playback: Playback) -> None:
        timelines.append(timeline := ScriptTimeline(playback.group))
        timeline.end_chapter(commands[0])
        for command in commands[1:]:
            try:
                with timeline.command():
                    playback.do(command)
            except RuleViolated as error:
                violations.append(error.violation)
                raise
            finally:
                timeline.end_chapter(command)

    result, _ = run_schedule(commands[0], play, make)
    if not timelines:
        raise ConfigError(f"there is no timeline, because the cluster did not start: {result.detail}")
    timeline = timelines[0]
    failure: dict[str, Any] = {"step": timeline.chapters[-1]["step"], "check": result.check}
    failure |= {"rule": "", "source": "", "detail": result.detail}
    failure["headline"] = headline(result.check, result.detail)
    for violation in violations:
        failure |= {
            "rule": violation.rule.text,
            "source": violation.rule.citation,
            "detail": violation.detail,
        }
        failure |= timeline.locate(member_name(violation.node_id), violation.detail)
    title = f"raftkv core-only schedule, {'seed ' * target.isdecimal()}{target}"
    return timeline.document(title, [], None if result.passed else failure) | {"checked": True}
