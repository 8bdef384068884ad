"""Import paths and names of release 0.1.0 that have changed, and the import hook that keeps them working.

An old module path is an alias: importing it returns the same module object as the new path. Nothing inside
raftkv uses an old path.
"""

import sys
from importlib import import_module

# This module is loaded by every ``import raftkv``, so it imports nothing that Python has not loaded already.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from importlib.machinery import ModuleSpec
    from types import ModuleType
    from typing import Any

MOVED = {
    "raftkv.api": "raftkv.server.api",
    "raftkv.checkers": "raftkv.lab.checkers",
    "raftkv.classroom.shrink": "raftkv.lab.rafttest.shrink",
    "raftkv.faults": "raftkv.lab.faults",
    "raftkv.faults.orders": "raftkv.lab.faults.spec",
    "raftkv.local": "raftkv.lab.cluster",
    "raftkv.local.verbs": "raftkv.lab.cluster.fault_client",
    "raftkv.node": "raftkv.server.node",
    "raftkv.node.config": "raftkv.server.config",
    "raftkv.raft.invariants": "raftkv.lab.invariants.rules",
    "raftkv.raft.ledger": "raftkv.lab.invariants.ledger",
    "raftkv.raft.record_file": "raftkv.lab.replay.file",
    "raftkv.raft.recorded": "raftkv.lab.replay.recorder",
    "raftkv.service": "raftkv.server.service",
    "raftkv.stories": "raftkv.lab.rafttest",
    "raftkv.stories.schedules": "raftkv.lab.rafttest.schedules",
    "raftkv.stories.story": "raftkv.lab.rafttest.script",
    "raftkv.workloads": "raftkv.lab.workloads",
    "raftkv.workloads.port": "raftkv.lab.workloads.port",
}
"""Old module path -> current module path."""

RENAMED = {
    "raftkv.server.api:ClientPort": "raftkv.server.api.listener:ClientListener",
    "raftkv.server.api:Gateway": "raftkv.server.api.router:Router",
    "raftkv.server.api:build_both": "raftkv.server.api:build_listeners",
    # These two honour the lab's options in ``Config``, such as ``chaos`` and ``core``.
    "raftkv.server:build": "raftkv.lab.member:build",
    "raftkv.server:run": "raftkv.lab.member:run",
    "raftkv.server:Server": "raftkv.server.main:Server",
    "raftkv.server:EventLog": "raftkv.server.logs.events:EventLog",
    "raftkv.trace:Record": "raftkv.lab.replay.recorder:Record",
    "raftkv.trace:Recorder": "raftkv.lab.replay.recorder:Recorder",
    "raftkv.classroom.answer:Watch": "raftkv.classroom.answer:CallTracer",
    "raftkv.lab.cluster.fault_client:FaultVerbs": "raftkv.lab.cluster.fault_client:FaultClient",
    "raftkv.lab.cluster.fault_client:VerbRefused": "raftkv.lab.cluster.fault_client:FaultRefused",
    "raftkv.lab.faults.spec:Orders": "raftkv.lab.faults.spec:FaultSpec",
    "raftkv.lab.replay.recorder:Records": "raftkv.lab.replay.recorder:CoreRecords",
    "raftkv.lab.workloads.port:Truth": "raftkv.lab.workloads.port:ChangeHistory",
    "raftkv.lab.workloads.port:Words": "raftkv.lab.workloads.port:OperationWords",
}
"""Current module and old name -> current module and name.

The module on the left needs ``__getattr__ = renamed(__name__)``.
"""


def renamed(module: str) -> "Callable[[str], Any]":
    """Return a module-level ``__getattr__`` that resolves the module's entries in ``RENAMED``."""

    def find(name: str) -> "Any":
        target, _, new_name = RENAMED.get(f"{module}:{name}", "").partition(":")
        if not target:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        return getattr(import_module(target), new_name)

    return find


class AliasImporter:
    """Meta path finder and loader for the modules in ``MOVED``."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> "ModuleSpec | None":
        """Return a spec for an old path, and None for every other module."""
        if _current_path(name) is None:
            return None
        from importlib.machinery import ModuleSpec

        return ModuleSpec(name, self)  # type: ignore[arg-type]  # importlib.abc.Loader is slow to import

    def create_module(self, spec: "ModuleSpec") -> None:
        """Let Python create a placeholder, which ``exec_module`` replaces."""

    def exec_module(self, module: "ModuleType") -> None:
        """Register the current module under the old path."""
        current = _current_path(module.__name__)
        assert current is not None, "find_spec accepted this name"
        sys.modules[module.__name__] = import_module(current)


def _current_path(name: str) -> str | None:
    """Return the current path of a moved module, or None if ``name`` is not an old path.

    Submodules of a moved package follow it. Python would otherwise load a second copy of them.
    """
    if name in MOVED:
        return MOVED[name]
    parent, _, leaf = name.rpartition(".")
    package = _current_path(parent) if parent else None
    return None if package is None else f"{package}.{leaf}"


def install() -> None:
    """Put the finder ahead of Python's own, which would search an aliased package's directory."""
    sys.meta_path.insert(0, AliasImporter())
