"""Recognition of the errors that an answer may owe to a grader whose Python is older than the student's."""

import re
import sys

from raftkv.classroom.allowed_modules import ALLOWED_MODULES

NEWER_NAMES = {
    "collections.abc": "Buffer",
    "copy": "replace",
    "enum": "EnumDict",
    "fnmatch": "filterfalse",
    "functools": "Placeholder",
    "glob": "translate",
    "heapq": "heapify_max heappop_max heappush_max heappushpop_max heapreplace_max",
    "io": "Reader Writer",
    "itertools": "batched",
    "logging": "getHandlerByName getHandlerNames",
    "math": "fma fmax fmin integer isnormal issubnormal signbit sumprod",
    "operator": "is_none is_not_none",
    "queue": "ShutDown",
    "random": "binomialvariate",
    "re": "PatternError prefixmatch",
    "statistics": "kde kde_random",
    "types": "get_original_bases",
    "typing": (
        "NoDefault NoExtraItems ReadOnly TypeAliasType TypeForm TypeIs disjoint_base evaluate_forward_ref "
        "get_protocol_members is_protocol override"
    ),
    "warnings": "deprecated",
}
"""Names that Python 3.12 to 3.15 add to the ``ALLOWED_MODULES``, and that an answer might use.

Any other missing attribute of those, such as ``math.max``, counts as an ordinary mistake.
"""

NEWER_SYNTAX = {
    # Type parameters, type aliases, and f-strings, in which much more is allowed.
    (3, 12): r"""\b(def|class)\s+\w+\s*\[|\btype\s+\w+\s*[=\[]|(?i:\b(f|fr|rf)["'])""",
    (3, 13): r"\b(def|class|type)\s+\w+\s*\[",  # defaults of type parameters
    (3, 14): r"""(?i:\b(t|tr|rt)["'])|\bexcept\b[^:\n]*,""",  # t-strings, and ``except A, B``
    (3, 15): r"\blazy\s+(import|from)\b|[(\[{]\s*\*.*\bfor\b",  # lazy imports, and ``[*a for a in b]``
}
"""Patterns for the syntax that each version adds. Any other syntax error is an ordinary mistake."""

MISSING_ATTRIBUTE = re.compile(r"AttributeError: module '([\w.]+)' has no attribute '(\w+)'")
UNDEFINED_NAME = re.compile(r"NameError: name '(\w+)' is not defined")
STAR_IMPORT = re.compile(r"^from ([\w.]+) import \*", re.M)


def may_need_newer_python(error: str, source: str) -> bool:
    """Return whether newer syntax or a newer name in ``source`` can be the cause of ``error``."""
    if missing := MISSING_ATTRIBUTE.match(error):
        return _is_newer(*missing.groups())
    if undefined := UNDEFINED_NAME.match(error):
        modules = [module for module in STAR_IMPORT.findall(source) if module in NEWER_NAMES]
        return any(_is_newer(module, undefined[1]) for module in modules)
    if error.startswith("SyntaxError: "):
        newer = (pattern for version, pattern in NEWER_SYNTAX.items() if version > sys.version_info[:2])
        return any(re.search(pattern, source) for pattern in newer)
    return error.startswith(("ImportError: ", "ModuleNotFoundError: "))


def _is_newer(module: str, name: str) -> bool:
    return module not in ALLOWED_MODULES or name in NEWER_NAMES.get(module, "").split()
