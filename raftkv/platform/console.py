"""The terminal, and command lines as the user's shell writes them."""

import codecs
import io
import os
import re
import shlex
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from raftkv.platform.quoting import quote as quote  # noqa: PLC0414 - part of this module's interface

IS_POSIX = sys.platform != "win32"
"""Whether the user's shell has POSIX quoting."""

PYTHON = "python3"
"""The usual name of the interpreter, for hints."""

if sys.platform == "win32":
    import shutil  # slow to import, and every command imports this module

    PYTHON = "python" if shutil.which("py") is None else "py"


def prepare_streams() -> None:
    """Make stdout escape the characters that its encoding lacks, instead of failing.

    On Windows, a redirected stream would be in a legacy code page. It becomes UTF-8, unless the user has set
    ``PYTHONIOENCODING``, and output lines end with LF.
    """
    to_utf8 = sys.platform == "win32" and "PYTHONIOENCODING" not in os.environ
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if not isinstance(stream, io.TextIOWrapper) or codecs.lookup(stream.encoding).name == "utf-8":
            continue
        if stream is sys.stdin:
            if to_utf8:
                stream.reconfigure(encoding="utf-8-sig", errors="surrogateescape")
        elif to_utf8:
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
        else:
            stream.reconfigure(errors="backslashreplace")


def program(name: str) -> str:
    """Return the command that runs a Python package's script. On Windows, scripts are often not on PATH."""
    if IS_POSIX:
        return name
    from shutil import which

    if which(name):
        return name
    python = Path(sys.executable)
    if (found := which("python")) and Path(found) == python:
        python = Path("python")
    elif python.parent.is_relative_to(Path.cwd()) and python.parent != Path.cwd():
        python = python.relative_to(Path.cwd())
    return f"{quote(str(python))} -m {name}"


def pip_install(requirement: str) -> str:
    """Return the command that installs a package for this interpreter."""
    from importlib.util import find_spec
    from shutil import which

    if find_spec("pip") is None and which("uv"):  # uv creates its environments without pip
        return join(["uv", "pip", "install", "--python", sys.executable, requirement])
    return join([sys.executable, "-m", "pip", "install", requirement])


def set_variable(name: str, value: str) -> str:
    """Return the command that sets an environment variable, in a POSIX shell or PowerShell."""
    if sys.platform == "win32":
        return f"$env:{name} = '" + value.replace("'", "''") + "'"
    return f"export {name}={quote(value)}"


def has_display() -> bool:
    """Return whether a browser can be opened."""
    return sys.platform in ("darwin", "win32") or any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY")))


def join(words: Iterable[str]) -> str:
    """Return a command line that the user can paste."""
    return " ".join(map(quote, words))


def split(text: str) -> list[str]:
    """Split a command line into words. Raises ValueError. On Windows, a backslash escapes nothing."""
    if sys.platform != "win32":
        return shlex.split(text)
    words = shlex.shlex(text, posix=True)
    words.whitespace_split = True
    words.commenters = ""
    words.escape = ""
    return list(words)


HintOptions = Callable[[Sequence[str], Sequence[Sequence[str]]], dict[str, str]]
"""Function from the words of a suggested command, and of all commands on its line, to flags and values."""

_hint_options: list[HintOptions] = []  # not a ContextVar, because worker threads build hints too


@contextmanager
def hint_options(choose: HintOptions) -> Iterator[None]:
    """Context manager within which ``with_hint_options`` adds the options that ``choose`` returns."""
    _hint_options.append(choose)
    try:
        yield
    finally:
        _hint_options.remove(choose)


def with_hint_options(commands: Sequence[str]) -> list[str]:
    """Return the commands of one line of advice, each with the options that it lacks, before any ``--``."""
    if not _hint_options:
        return list(commands)
    line = [re.findall(r"""(?:'[^']*'|"[^"]*"|[^ ])+""", text) for text in commands]  # keeps the quotes
    completed = []
    for words in line:
        end = words.index("--") if "--" in words else len(words)
        added = [
            f"{flag}{'=' if value.startswith('-') else ' '}{quote(value)}" if value else flag
            for flag, value in _hint_options[-1](words[:end], line).items()
            if all(word.partition("=")[0] != flag for word in words[:end])
        ]
        completed.append(" ".join([*words[:end], *added, *words[end:]]))
    return completed


@contextmanager
def key_presses() -> Iterator[Callable[[float], bytes | None]]:
    """Yield a function that waits some seconds for keys, without echo. It returns None at the end of input.

    If stdin is not a terminal, the function only waits.
    """

    def sleep(seconds: float) -> bytes:
        time.sleep(seconds)
        return b""

    if not sys.stdin.isatty():
        yield sleep
    elif sys.platform == "win32":
        import msvcrt

        def poll(seconds: float) -> bytes:
            for _ in range(round(seconds / 0.02)):
                if msvcrt.kbhit():
                    break
                time.sleep(0.02)
            return msvcrt.getch() if msvcrt.kbhit() else b""

        yield poll
    else:
        import select
        import termios
        import tty

        def read(seconds: float) -> bytes | None:
            ready, _, _ = select.select([sys.stdin], [], [], seconds)
            if not ready:
                return b""
            return os.read(sys.stdin.fileno(), 64) or None

        before = termios.tcgetattr(sys.stdin)
        tty.setcbreak(sys.stdin)
        try:
            yield read
        finally:
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)
