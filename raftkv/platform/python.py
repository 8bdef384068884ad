"""Starting another Python that imports what this one does: a member, a grader or a worker.

The child gets this process's ``sys.path`` on its command line. ``PYTHONPATH`` cannot do that: it comes before
the standard library, where an old backport would hide a standard module, and other Pythons inherit it.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

_START = (
    "import sys; _, path, how, what, *sys.argv[1:] = sys.argv; sys.path[:] = path.split('\\n'); "
    "exec(what) if how == '-c' else __import__('runpy').run_module(what, None, '__main__', True)"
)

_STANDARD_NAMES = ("lib-dynload", "DLLs", f"python{sys.version_info.major}{sys.version_info.minor}.zip")
"""The entries of ``sys.path`` that belong to the standard library, besides the directory of ``os``."""


def command(*arguments: str, first: Path | None = None) -> list[str]:
    """Return the command for ``python -m MODULE ...`` or ``python -c CODE ...``. Use it with ``environment``.

    The child searches the directory ``first`` before all others.
    """
    inherited = {"-s": sys.flags.no_user_site, "-S": sys.flags.no_site, "-B": sys.dont_write_bytecode}
    flags = [flag for flag, is_set in inherited.items() if is_set]
    path = [str(first), *search_path()] if first else search_path()
    return [sys.executable, "-P", *flags, "-c", _START, "\n".join(path), *arguments]


def environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return ``environ`` without the settings of Python that this process ignores, or that a child must.

    A member and a grader need their assertions. A grader also needs each import to happen where it stands.
    """
    dropped = "PYTHON" if sys.flags.ignore_environment else ("PYTHONOPTIMIZE", "PYTHON_LAZY_IMPORTS")
    return {name: value for name, value in environ.items() if not name.startswith(dropped)}


def abbreviated(words: Sequence[str]) -> list[str]:
    """Return a command line as a user would have typed it, if it came from ``command``."""
    if _START not in words:
        return list(words)
    return [words[0], *words[words.index(_START) + 2 :]]


def search_path() -> list[str]:
    """Return ``sys.path`` for a child, in absolute paths.

    The standard library comes first: this process has imported from it before pytest, for example, put a
    directory in front. The working directory and the script's come last, unless raftkv itself is there, so
    that a user's ``yaml.py`` does not stand in for a library that only the child needs.
    """
    standard, source = Path(os.__file__).parent, Path(__file__).absolute().parents[2]
    script = getattr(sys.modules.get("__main__"), "__file__", None)
    try:
        here = Path.cwd()
    except OSError:  # it was deleted
        here = source
    users = {here, (here / script).resolve().parent} if script else {here}

    def rank(entry: Path) -> int:
        if entry == standard or entry.name in _STANDARD_NAMES:
            return 0
        return 2 if entry in users and entry != source else 1

    entries = [here / entry for entry in sys.path if isinstance(entry, str)]
    # The program may have imported raftkv through a finder, or have changed its directory or its path since.
    return [str(entry) for entry in dict.fromkeys([*sorted(entries, key=rank), source])]
