"""The Python that the page downloads: Pyodide, its standard library, and the part of raftkv that it needs."""

import re
from collections.abc import Iterator, Mapping, Sequence
from importlib.metadata import distribution
from io import BytesIO
from pathlib import Path, PurePosixPath
from zipfile import ZipFile, ZipInfo

import msgpack

import raftkv
from raftkv import viewer
from raftkv.classroom.exercise import EXERCISES_DIRECTORY, Lesson
from raftkv.classroom.site.bytecode import STANDARD_LIBRARY, compile_imported

PYODIDE_FILES = (
    "pyodide.mjs",
    "pyodide.asm.mjs",
    "pyodide.asm.wasm",
    "python_stdlib.zip",
    "pyodide-lock.json",
)

DECODER_LIBRARIES = ("beautifulsoup4", "soupsieve", "typing_extensions")
"""The libraries of ``raftkv.text.files.decode``. The page fetches them only for an upload."""

NOT_IN_THE_BROWSER = (
    *("cli/", "classroom/site/page/", "classroom/site/chapters/", "lab/chaos/", "lab/proxy/"),
    *("testing/", "classroom/outlines.py", "lab/outputs.py", "platform/generated.py"),
    *("client/live_copy.py", "client/copy_position.py", "client/prefix_state.py"),
    *(f"classroom/site/{name}.py" for name in ("builder", "bytecode", "packages", "runtime")),
    *(f"viewer/{name}" for name in (*viewer.LIVE_SCRIPTS, "live.css", "live.html")),
)
"""The parts of the package that no check uses."""

LOADED_LATER = ("classroom/site/programs/",)
"""The part of the package that the page fetches when a chapter needs it."""

ONLY_IF_IMPORTED = (
    *("classroom/grading/", "classroom/project/", "schema/", "server/", "tls/"),
    *("lab/checkers/", "lab/cluster/", "lab/faults/", "lab/replay/", "lab/sim/", "lab/workloads/"),
)
"""The parts of the package that no answer imports. Of these, the page gets the modules that it imports."""

UNUSED_STANDARD_MODULES = (
    *("_pydatetime", "_pyio", "_pyrepl", "configparser", "ctypes", "dbm", "email", "ftplib", "http"),
    *("imaplib", "mailbox", "multiprocessing", "optparse", "pickletools", "plistlib", "poplib"),
    *("pydoc", "smtplib", "socketserver", "sqlite3", "tarfile", "wave", "wsgiref", "xml", "xmlrpc"),
)
"""Standard modules for which an answer has no use. They are left out unless the site imports them."""

UNUSED_CODE_PAGES = re.compile(r"encodings/(cp(?!437|1252)|iso|mac_|koi8|euc|gb|big5|shift_jis).*")
"""Most of Python's code pages. An upload is in Unicode or Windows-1252, and a zip's names may be in 437."""


def runtime_files(pyodide: Mapping[str, bytes], lessons: Sequence[Lesson], cache: Path) -> dict[str, bytes]:
    """Return the runtime's files by name, with these exercises only. ``pyodide`` has that package's files."""
    runtime = {name: pyodide[name] for name in PYODIDE_FILES}
    package = dict(_package_files())
    bytecode = compile_imported(runtime, _archive(package), cache)
    runtime["python_stdlib.zip"] = _archive(_standard_library(runtime["python_stdlib.zip"], bytecode))
    runtime["raftkv.zip"] = _archive(_downloaded(package, bytecode, lessons))
    return runtime


def decoder_archive() -> bytes:
    """Return the modules of the ``DECODER_LIBRARIES``."""
    files = (file for name in DECODER_LIBRARIES for file in distribution(name).files or ())
    return _archive({file.as_posix(): file.read_binary() for file in files if file.suffix == ".py"})


def decoder_licenses() -> Iterator[str]:
    """Yield the name, the version and the licence of each of the ``DECODER_LIBRARIES``."""
    for library in map(distribution, DECODER_LIBRARIES):
        files = [file for file in library.files or () if file.name.startswith("LICENSE")]
        texts = [file.read_text(encoding="utf-8") for file in files]
        yield "\n\n".join([f"{library.name} {library.version}", *texts])


def _package_files() -> Iterator[tuple[str, bytes]]:
    """Yield the paths and contents of msgpack's pure-Python part, and of raftkv without the solutions."""
    for package in (raftkv, msgpack):
        root = Path(package.__file__ or "").parent
        for file in sorted(root.rglob("*")):
            is_source = file.suffix in (".py", ".txt", ".md", ".js", ".css", ".html")
            is_left_out = file.relative_to(root).as_posix().startswith(NOT_IN_THE_BROWSER)
            if is_source and not is_left_out and file.name != "solution.py":
                yield file.relative_to(root.parent).as_posix(), file.read_bytes()


def _downloaded(
    package: Mapping[str, bytes], bytecode: Mapping[str, bytes], lessons: Sequence[Lesson]
) -> dict[str, bytes]:
    """Return the files of raftkv.zip: what the page needs of ``package``, with the bytecode.

    ``bytecode`` has only the modules that the page imports. Their sources are kept too, because reports
    and the hidden bugs of an exercise read them.
    """
    offered = {lesson.name for lesson in lessons}
    other_exercises = [one.name for one in EXERCISES_DIRECTORY.glob("ex*") if one.name not in offered]
    left_out = (*LOADED_LATER, *(f"classroom/exercises/{name}/" for name in other_exercises))
    # For each source file's path, the path of its bytecode.
    compiled = {_source_of(path): path for path in bytecode if not path.startswith(STANDARD_LIBRARY)}
    files = {}
    for path, data in package.items():
        within_raftkv = path.removeprefix("raftkv/")
        if within_raftkv.startswith(left_out):
            continue
        if path not in compiled and within_raftkv.startswith(ONLY_IF_IMPORTED):
            continue
        files[path] = data
        if path in compiled:
            files[compiled[path]] = bytecode[compiled[path]]
    return files


def _source_of(cached: str) -> str:
    """Return ``a/b.py`` for ``a/__pycache__/b.cpython-314.pyc``."""
    path = PurePosixPath(cached)
    module = path.name.partition(".")[0]
    return f"{path.parent.parent}/{module}.py"


def _standard_library(archive: bytes, bytecode: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the standard library's files. Bytecode takes the place of its source."""
    files = {}
    with ZipFile(BytesIO(archive)) as library:
        for name in library.namelist():
            top_module = name.partition("/")[0].removesuffix(".py")
            if compiled := bytecode.get(f"{STANDARD_LIBRARY}{name}c"):
                files[f"{name}c"] = compiled
            elif top_module not in UNUSED_STANDARD_MODULES and not UNUSED_CODE_PAGES.match(name):
                files[name] = library.read(name)
    return files


def _archive(files: Mapping[str, bytes]) -> bytes:
    """Return a zip archive without compression, because gzip does better on the whole archive."""
    buffer = BytesIO()
    with ZipFile(buffer, "w") as archive:
        for name in sorted(files, key=lambda name: (name.endswith(".pyc"), name)):
            archive.writestr(ZipInfo(name), files[name])
    return buffer.getvalue()
