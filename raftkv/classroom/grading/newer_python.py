"""Recognition of the errors that an answer may owe to a grader whose Python is older than the student's."""

import re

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
"""Names that Python 3.12 to 3.15 add to the allowed modules, and that an answer might use.

Any other missing attribute, such as ``math.max``, counts as an ordinary mistake.
"""

MISSING_ATTRIBUTE = re.compile(r"AttributeError: module '([\w.]+)' has no attribute '(\w+)'")
UNDEFINED_NAME = re.compile(r"NameError: name '(\w+)' is not defined")
STAR_IMPORT = re.compile(r"^from ([\w.]+) import \*", re.M)


def may_need_newer_python(error: str, source: str) -> bool:
    """Return whether newer syntax or a newer name in ``source`` can be the cause of ``error``."""
    if missing := MISSING_ATTRIBUTE.match(error):
        return _is_newer(*missing.groups())
    if undefined := UNDEFINED_NAME.match(error):
        return any(_is_newer(module, undefined[1]) for module in STAR_IMPORT.findall(source))
    return error.startswith(("SyntaxError: ", "ImportError: ", "ModuleNotFoundError: "))


def _is_newer(module: str, name: str) -> bool:
    return name in NEWER_NAMES.get(module, "").split()
