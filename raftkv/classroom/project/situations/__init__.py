"""The situations of Figure 2 into which the grader puts one node. Each stage has a module.

``Peers`` and its ``Wire`` judge every message, so most scripts only steer. A script's docstring is shown to
the student. Within a stage, a situation relies only on rules that come before it, so the first failure names
the right one. What depends on the order of replies is not scripted, but generated (``orders``).
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from inspect import getdoc
from typing import Any, NamedTuple

from raftkv.classroom.project.peers import Peers
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Rule

Script = Callable[..., Awaitable[None]]


class Situation(NamedTuple):
    """A script for one new node in a cluster of ``size``, and the rules that it tests.

    If it has several rounds, ``only_round`` returns the situation with just one of them. If it is one
    order of moves, ``shorter`` returns situations with one move less, which may fail in the same way.
    """

    rules: tuple[Rule, ...]
    text: str
    script: Callable[[Peers], Awaitable[None]]
    size: int
    only_round: Callable[[int], Situation] | None = None
    shorter: Callable[[], Iterable[Situation]] | None = None


def situation(
    stage: list[Situation], rule: Rule, *variants: Any, sizes: Sequence[int] = (5,)
) -> Callable[[Script], Script]:
    """Return a decorator that adds a script to a stage, once for each variant and size."""

    def add(script: Script) -> Script:
        text = " ".join((getdoc(script) or "").split())
        scripts: list[Script] = [partial(script, variant=variant) for variant in variants] or [script]
        for size in sizes:
            stage.extend(Situation((rule,), text, with_variant, size) for with_variant in scripts)
        return script

    return add
