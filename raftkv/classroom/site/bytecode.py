"""Bytecode for the modules that the site imports, so that no browser has to compile them.

Bytecode fits only one version of Python. So Pyodide itself compiles it, under Node.js, and the result is
cached beside the npm packages.
"""

import hashlib
import re
import shutil
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from zipfile import BadZipFile, ZipFile

from raftkv.errors import ConfigError

NODE_VERSION = 26
"""An older Node.js is refused."""

MAX_COMPILE_SECONDS = 600
"""Time after which Node.js is stopped, and the build fails."""

STANDARD_LIBRARY = "stdlib/"
"""The prefix of the standard library's files in the result of ``compile_imported``."""

_RUN_PYODIDE = """
import { readFileSync, writeFileSync } from "node:fs";
import { loadPyodide } from "./pyodide.mjs";

const pyodide = await loadPyodide();
pyodide.unpackArchive(new Uint8Array(readFileSync("package.zip")), "zip");
pyodide.runPython("from raftkv.classroom.site.compiler import write_bytecode; write_bytecode('/out.zip')");
writeFileSync("bytecode.zip", pyodide.FS.readFile("/out.zip"));
"""


def compile_imported(pyodide: Mapping[str, bytes], package: bytes, cache: Path) -> dict[str, bytes]:
    """Return the bytecode of every module that the site imports, by the path of its file.

    ``pyodide`` has Pyodide's files, and ``package`` is a zip archive of raftkv. Raises ConfigError.
    """
    digest = hashlib.sha256(package + pyodide["python_stdlib.zip"]).hexdigest()[:16]
    cached = cache / f"bytecode-{digest}.zip"
    with suppress(OSError, BadZipFile):
        return _read(cached)
    with TemporaryDirectory() as directory:
        _run_pyodide(Path(directory), {**pyodide, "package.zip": package})
        result = Path(directory, "bytecode.zip")
        _replace_cached(result, cached)
        return _read(result)


def _run_pyodide(directory: Path, files: Mapping[str, bytes]) -> None:
    """Let Pyodide write ``bytecode.zip`` into a directory. Raises ConfigError."""
    needs = f"building the site needs Node.js {NODE_VERSION} or newer"
    advice = "install it from https://nodejs.org/"
    if (node := shutil.which("node")) is None:
        raise ConfigError(f"{needs}, but none is installed; {advice}")
    version = _run([node, "--version"], directory).stdout.strip()
    major = re.match(r"v(\d+)", version)
    if major is None or int(major[1]) < NODE_VERSION:
        raise ConfigError(f"{needs}, but {node} is {version or 'not working'}; {advice}")
    for name, data in {**files, "compile.mjs": _RUN_PYODIDE.encode()}.items():
        (directory / name).write_bytes(data)
    done = _run([node, "compile.mjs"], directory)
    if done.returncode != 0 or not (directory / "bytecode.zip").exists():
        errors = [line for line in done.stderr.splitlines() if "Error" in line]
        raise ConfigError(f"{node} could not run Pyodide to compile the site. {''.join(errors[-1:]):.200}")


def _run(command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(  # noqa: S603
            command,
            cwd=directory,
            capture_output=True,
            errors="replace",
            timeout=MAX_COMPILE_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ConfigError(f"Node.js did not finish: {error}") from None


def _replace_cached(result: Path, cached: Path) -> None:
    """Keep only the latest result. A build works without it, so a failure is ignored."""
    with suppress(OSError):
        for earlier in cached.parent.glob("bytecode-*.zip"):
            earlier.unlink(missing_ok=True)
        shutil.copyfile(result, cached)


def _read(archive: Path) -> dict[str, bytes]:
    with ZipFile(archive) as files:
        return {name: files.read(name) for name in files.namelist()}
