"""Loads the core that ``--core`` names."""

import functools
import json
from collections.abc import Callable
from pathlib import Path
from typing import cast

from raftkv.errors import ConfigError
from raftkv.lab.cores.adapter import CONTRACT_PAGE, NEEDS_PARTS, NODE_PARTS, AdaptedMaker, missing_methods
from raftkv.lab.user_classes import load_class
from raftkv.raft import Consensus, make_core
from raftkv.text.files import decode_unicode

COURSE_RECORD = "learn.json"
"""The file beside a student's answers in which the course records their twists."""


@functools.cache
def core_named(name: str) -> Callable[..., Consensus]:
    """Load the core ``FILE.py:CLASS`` or ``package.module:CLASS``. An empty name means raftkv's own.

    A core that lacks a feature that a node needs is wrapped in an adapter, which supplies or refuses it.
    Raises ConfigError, also for any exception that the file raises while it is loaded.
    """
    if not name:
        return make_core
    core = load_class("--core", name)
    parts = getattr(core, "parts", NODE_PARTS)
    if not isinstance(parts, frozenset | set | tuple | list):
        raise ConfigError(f"--core {name}: `parts` must be a class attribute, a frozenset of Part")
    if problem := _missing(core):
        _, _, class_name = name.rpartition(":")
        raise ConfigError(f"--core {name}: {class_name} {problem}; {CONTRACT_PAGE}")
    make = core if NODE_PARTS.issubset(parts) else AdaptedMaker(core, recorded_twist(name))
    return cast("Callable[..., Consensus]", make)


def recorded_twist(name: str) -> str:
    """Return the twist that the ``COURSE_RECORD`` beside a core's file records for it, or ""."""
    file = Path(name.rpartition(":")[0])
    if file.suffix != ".py":
        return ""
    try:
        record = json.loads(decode_unicode(file.with_name(COURSE_RECORD).read_bytes()))
        return str(record[file.stem]["twist"])
    except OSError, ValueError, LookupError, TypeError:  # it is no answer, or has no twist
        return ""


def _missing(core: object) -> str:
    """Describe what a core's class lacks to implement ``Consensus``, or return ""."""
    if not isinstance(core, type) or hasattr(core, "__getattr__"):
        return ""  # the methods of a factory's cores, or of a class that delegates, are not known yet
    if hasattr(core, "parts"):
        return missing_methods(core, core.parts)
    # A class that does not list its optional features in ``parts`` must have all that a node calls.
    return NEEDS_PARTS if missing_methods(core, NODE_PARTS) else ""
