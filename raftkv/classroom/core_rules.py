"""The seam of most exercises: the student writes one or a few rules of the core, as methods of a subclass."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.core_stage import SETTLE, CoreStage, simpler
from raftkv.classroom.script import Stage
from raftkv.classroom.script_check import ScriptCheck
from raftkv.lab.ddmin import Script
from raftkv.lab.rafttest.schedules import BRISK, Kind, random_choices
from raftkv.raft import make_core


class CoreRules(ScriptCheck):
    """Checks a class ``MyRaft`` that fills in ``rules`` of ``base``, the core without them.

    ``kinds`` is what may happen in random schedules, each of ``length`` steps; there are ``seeds`` of them.
    One of ``settled`` goes on until all faults have ended, which takes as long as four others. In the same
    time many short ones find more than a few long ones.
    """

    declares_parts = False
    """Whether the answer's own ``parts`` decide what it is asked for, instead of those of ``own``."""

    def __init__(
        self,
        base: type,
        rules: Sequence[str],
        cases: Path,
        *,
        kinds: Sequence[Kind] = BRISK,
        length: int = 50,
        seeds: int = 100,
        settled: int = 8,
    ) -> None:
        super().__init__("MyRaft", base, rules, make_core, cases, seeds=seeds)
        self.kinds, self.length, self.settled = kinds, length, settled

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> CoreStage:
        """See ``ScriptCheck``."""
        return CoreStage(code, begin, silent=silent)

    def begin(self, seed: int) -> str:
        """See ``ScriptCheck``."""
        size, disks = (3, 5, 3, 4)[seed % 4], " slow disks" if seed % 3 else ""
        return f"cluster {size}{disks} chance {seed}"

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        """See ``ScriptCheck``."""
        assert isinstance(stage, CoreStage), "see stage()"
        yield "timeout n1"
        for kind, who, detail in random_choices(rng, self.length):
            command = self.kinds[kind % len(self.kinds)](stage.schedule, who, detail)
            if command is not None:
                yield command
        if rng.randrange(self.settled) == 0:
            yield SETTLE

    def simpler(self, command: str, script: Script) -> list[str]:
        """See ``ScriptCheck``."""
        return simpler(command, script)
