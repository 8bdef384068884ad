"""Notices when a reader's code fails only because the page's Python is not the one of ``learn check``.

Pyodide has Python 3.14, without threads, processes and some modules. Such a failure says nothing about the
code, so it gets no verdict.
"""

import ast
import errno
import re
import sys
import traceback
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from types import CodeType, ModuleType

from raftkv.classroom.answer import described
from raftkv.errors import ConfigError

NEWER_LINE = re.compile(r"\blazy\s+(import|from)\b|^\s*case\b.*\+\s*\.?\d")
"""Matches a line with syntax that is new in Python 3.15."""

NEWER_NAMES = frozenset(
    (
        *("frozendict", "sentinel", "ImportCycleError"),
        *("take_bytes", "prefixmatch", "ag_state", "cr_state", "gi_state"),
    )
)
"""The built-in names, and the attributes of standard classes, that are new in Python 3.15."""

NEWER_USE = re.compile(
    r"""unpacking\ cannot\ be\ used\ in\ (dict\ )?comprehension
    | keyword\ argument\ '(array_hook|closed|color|expand|extra_items|parent_mode)'
    | byte\w+\.replace\(\)\ takes\ no\ keyword\ arguments
    | \^=?:\ 'Counter'\ and\ 'Counter'
    | type\ 'slice'\ is\ not\ subscriptable""",
    re.VERBOSE,
)
"""Matches Python 3.14's error for other things that 3.15 accepts."""

OLDER = "This page has Python 3.14, and raftkv has 3.15."
SMALLER = "This page has Python 3.14 for browsers, which lacks a part of the standard library."

_MONITORING_TOOL = 3


def limit_behind(error: BaseException) -> str:
    """Return the limit of the page's Python that can have caused an exception, or ""."""
    match error:
        case SyntaxError(text=str(line)) if NEWER_LINE.search(line):
            return OLDER
        case SyntaxError() | TypeError() if NEWER_USE.search(str(error)):
            return OLDER
        case NameError(name=name) | AttributeError(name=name) if name in NEWER_NAMES:
            return OLDER
        case AttributeError(obj=ModuleType(__name__=module)) | ImportError(name=str(module)) if (
            module.partition(".")[0] in sys.stdlib_module_names
        ):
            return SMALLER
        case ModuleNotFoundError():
            return "This page has no libraries besides a part of raftkv."
        case OSError(errno=errno.ENOSYS | errno.ENOTSUP) | RuntimeError(args=("can't start new thread",)):
            return "A browser gives Python no threads, processes or network."
        case MemoryError():
            return "A browser gives Python little memory."
    return ""


@contextmanager
def within_limits(source: str, file: str) -> Iterator[None]:
    """Raise ConfigError, in place of the block's result, if the reader's code meets a limit of this Python.

    ``file`` is the name under which the block runs ``source``. An exception that the code catches does not
    count. A check turns the others into reports, so they are observed as they leave the code.
    """
    _check_syntax(source)
    refusals: list[ConfigError] = []

    def on_unwind(code: CodeType, _offset: int, error: BaseException) -> None:
        if not code.co_filename.endswith(file) or refusals or not limit_behind(error):
            return
        if not any(map(is_readers, traceback.extract_stack(sys._getframe(2)))):  # noqa: SLF001
            frames = filter(is_readers, traceback.extract_tb(error.__traceback__))
            refusals.append(_refusal(error, [frame.lineno for frame in frames][-1]))

    def is_readers(frame: traceback.FrameSummary) -> bool:
        return frame.filename.endswith(file)

    monitoring = sys.monitoring
    monitoring.use_tool_id(_MONITORING_TOOL, __name__)
    monitoring.register_callback(_MONITORING_TOOL, monitoring.events.PY_UNWIND, on_unwind)
    monitoring.set_events(_MONITORING_TOOL, monitoring.events.PY_UNWIND)
    try:
        yield
    finally:
        monitoring.free_tool_id(_MONITORING_TOOL)
    if refusals:
        raise refusals[0]


@lru_cache(maxsize=1)  # the playground brings the same source for each move
def _check_syntax(source: str) -> None:
    """Raise ConfigError if only a newer Python can read the source. Any other mistake gets its report."""
    try:
        with warnings.catch_warnings(action="ignore"):
            ast.parse(source)
    except SyntaxError as error:
        if limit_behind(error):
            raise _refusal(error, error.lineno) from None
    except ValueError, RecursionError, MemoryError:
        return


def _refusal(error: BaseException, line: int | None) -> ConfigError:
    what = (error.text or "").strip() if isinstance(error, SyntaxError) else described(error)
    return ConfigError(
        f"Line {line} cannot run here ({what:.200}). {limit_behind(error)} "
        "Check the line's spelling, or write it another way."
    )
