"""Method interception on a single object, so that the lab can watch the store without changing its code."""

from collections.abc import Callable
from functools import partial
from typing import Any


def intercept(target: object, name: str, hook: Callable[..., Any]) -> None:
    """Route calls of ``target.name(...)`` to ``hook(original, ...)``. Other instances are not affected.

    Raises AttributeError if the method was renamed, so that a check cannot silently stop running. The method
    must be public: a private one in a string would escape ruff and mypy.
    """
    assert not name.startswith("_"), f"{name} is private; see raftkv/lab/sim/world/probe.py"
    setattr(target, name, partial(hook, getattr(target, name)))
