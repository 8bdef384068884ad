"""Runs a Windows CPython under Wine. As a program, installs that Python with raftkv's dependencies.

    python -m tests.platform.wine

It needs micromamba and Wine, and does nothing if the installation is up to date.

On Debian, install ``wine64-preloader`` too. It reserves the addresses that Windows programs expect. Without
it, Linux puts the heap there in about one process of a thousand, and that process fails to start.
"""

import os
import shutil
import subprocess
import sys
import threading
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
VERSIONS = "python>=3.14,<3.16"
"""micromamba takes the newest that it can get. For 3.14, see ``backport.py``."""

HOME = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "raftkv", "windows-python")
PYTHON, STAMP = HOME / "python" / "python.exe", HOME / "installed"
SECONDS = 240
END = b"\0end of output\0"


def requirements():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    on_windows = [one for one in project["dependencies"] if "sys_platform != 'win32'" not in one]
    return [*on_windows, "colorama", "pytest"]


def is_installed():
    return STAMP.exists() and STAMP.read_text(encoding="utf-8").split("\n") == requirements()


def version():
    """Return the version of the installed Python, such as "3.15"."""
    (record,) = (PYTHON.parent / "conda-meta").glob("python-3.*.json")
    return ".".join(record.name.removeprefix("python-").split(".")[:2])


def environment(**more):
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "RAFTKV"))}
    return {**kept, "WINEPREFIX": str(HOME / "wine"), "WINEDEBUG": "-all", "LC_ALL": "C.UTF-8", **more}


def start_server():
    """Start Wine's services, and keep them for a minute after the last program."""
    nothing = subprocess.DEVNULL
    options = {
        "env": environment(),
        "stdin": nothing,
        "stdout": nothing,
        "stderr": nothing,
        "timeout": SECONDS,
    }
    (HOME / "wine").mkdir(parents=True, exist_ok=True)
    subprocess.run(["wineserver", "-p60"], check=False, **options)  # fails if it is running
    subprocess.run(["wine", "winecfg", "-v", "win10"], check=True, **options)


def windows_path(path):
    return "Z:" + str(path).replace("/", "\\")


def python(*arguments, cwd, **variables):
    """Run the Windows Python, and return its exit code and its output. The code is None after a timeout.

    Wine cannot write to a regular file, and detached processes keep a pipe open. Hence ``END``.
    """
    reader, writer = os.pipe()
    output = bytearray()

    def read():
        while END not in output:
            output.extend(os.read(reader, 65536))

    thread = threading.Thread(target=read)
    thread.start()
    try:
        streams = {"stdin": subprocess.DEVNULL, "stdout": writer, "stderr": writer}
        command, env = ["wine", PYTHON, *arguments], environment(**variables)
        code = subprocess.run(command, cwd=cwd, env=env, timeout=SECONDS, check=False, **streams).returncode
    except subprocess.TimeoutExpired:
        code = None  # the output shows where it hung
    finally:
        os.write(writer, END)
        thread.join()
        os.close(writer)
        os.close(reader)
    return code, output.partition(END)[0].decode(errors="replace").replace("\r\n", "\n")


def main():
    if is_installed():
        return
    if missing := [program for program in ("micromamba", "wine") if not shutil.which(program)]:
        sys.exit(f"the Windows Python for the tests needs {' and '.join(missing)} on PATH")
    shutil.rmtree(HOME, ignore_errors=True)
    create = ["micromamba", "create", "--yes", "--quiet", "--prefix", PYTHON.parent, "--platform", "win-64"]
    create += ["--override-channels", "--channel", "conda-forge", VERSIONS]
    subprocess.run(create, stdin=subprocess.DEVNULL, check=True)
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--upgrade"]
    install += ["--platform", "win_amd64", "--python-version", version(), "--only-binary", ":all:"]
    subprocess.run([*install, "--target", PYTHON.parent / "Lib/site-packages", *requirements()], check=True)
    start_server()
    subprocess.run(["wineserver", "-k"], env=environment(), check=False)
    subprocess.run(["wineserver", "-w"], env=environment(), check=False)
    STAMP.write_text("\n".join(requirements()), encoding="utf-8")


if __name__ == "__main__":
    main()
