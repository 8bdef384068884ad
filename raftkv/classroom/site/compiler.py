"""The part of ``bytecode.py`` that runs inside Pyodide, with raftkv in the working directory."""

import marshal
import sys
from importlib import import_module
from importlib.util import MAGIC_NUMBER, cache_from_source, source_hash
from pathlib import Path
from zipfile import ZipFile, ZipInfo

from raftkv.classroom.exercise import lessons
from raftkv.classroom.site import calls

IMPORTED_ON_DEMAND = (
    "raftkv.classroom.site.worker",
    "raftkv.classroom.exercises.ex13_tester.survivors",
    "raftkv.classroom.grading.uploads",
    "raftkv.classroom.site.front",
    "raftkv.classroom.site.programs.attempts",
    "raftkv.server.node.entries",
)
"""The modules that the page may call for, and that ``calls.prepare`` does not import."""

_NO_DOCSTRINGS = 2
"""The level of ``python -OO``. It saves 0.3 MB of the standard library's bytecode."""

_UNCHECKED = (0b01).to_bytes(4, "little")
"""The flags of a file whose source is not read to see whether it has changed (PEP 552)."""


def write_bytecode(path: str) -> None:
    """Import all that the site does, and write a zip archive with the bytecode of those modules."""
    calls.prepare()
    for number in lessons():
        calls.prepare(number)
    for name in IMPORTED_ON_DEMAND:
        import_module(name)
    standard_library = next(entry for entry in sys.path if entry.endswith(".zip"))
    sources = {getattr(module, "__file__", None) or "" for module in sys.modules.copy().values()}
    with ZipFile(standard_library) as library, ZipFile(path, "w") as archive:
        for file in map(Path, sorted(name for name in sources if name.endswith(".py"))):
            if file.is_relative_to(standard_library):
                name = file.relative_to(standard_library).as_posix()
                reads_docstrings = name.startswith(("pyodide/", "_pyodide/"))
                compiled = _compiled(
                    library.read(name), file, optimize=0 if reads_docstrings else _NO_DOCSTRINGS
                )
                archive.writestr(ZipInfo(f"stdlib/{name}c"), compiled)
            elif file.resolve().is_relative_to(Path.cwd()):
                name = cache_from_source(str(file.resolve().relative_to(Path.cwd())))
                archive.writestr(ZipInfo(name), _compiled(file.read_bytes(), file))


def _compiled(source: bytes, file: Path, optimize: int = 0) -> bytes:
    code = compile(source, str(file), "exec", dont_inherit=True, optimize=optimize)
    return MAGIC_NUMBER + _UNCHECKED + source_hash(source) + marshal.dumps(code)
