"""The rules for an answer in the grader's sandbox. ``learn check`` warns by them too."""

import os

HARMLESS_EVENTS = frozenset(
    (
        "array.__new__",
        "builtins.breakpoint",  # a check makes it fail
        "builtins.id",
        "builtins.input",
        "builtins.input/result",
        "compile",
        "exec",  # dataclasses and named tuples are built with it
        "function.__new__",  # they read their annotations with it
        "import",  # the sandbox has no finder that reads a file
        "object.__getattr__",
        "os.putenv",
        "os.unsetenv",
        "pdb.Pdb",  # doctest makes one
        "pickle.find_class",
        "sys._getframe",
        "sys._getframemodulename",  # named tuples use it
        "sys.setprofile",  # the call log traces which line returns
        "sys.settrace",  # the search for the wrong line traces every line
        "sys.unraisablehook",
        "time.sleep",
    )
)
"""Audit events that the sandbox lets pass. Any other event stops the answer."""

SETTABLE = frozenset(
    ("__bases__", "__class__", "__defaults__", "__doc__", "__module__", "__name__", "__qualname__")
)
"""Attributes that Python sets for dataclasses, named tuples and annotations, and reports to audit hooks."""

REMOVED = "withheld"
"""The text of the NotImplementedError from a function whose body the sandbox's copy of raftkv lacks."""


def is_own_file(path: object) -> bool:
    """Return whether a path is in the working directory, or is the null device."""
    if not isinstance(path, str | bytes | os.PathLike):
        return False
    name = os.fsdecode(path)
    inside = os.path.join(os.getcwd(), "")  # noqa: PTH109, PTH118 (pathlib does not remove "..")
    return name == os.devnull or f"{os.path.abspath(name)}{os.sep}".startswith(inside)  # noqa: PTH100
