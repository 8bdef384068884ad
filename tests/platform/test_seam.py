"""Nothing outside ``raftkv.platform`` depends on the system."""

import ast
import re
import subprocess
import sys

import pytest

from tests.source import PACKAGE, SOURCES, nodes

pytestmark = pytest.mark.slow

MODULES = "fcntl|resource|termios|tty|pwd|grp|pty|posix|msvcrt|winreg|_winapi|ctypes|psutil|uvloop|shlex"
NOT_PORTABLE = re.compile(
    rf"import ({MODULES})(\..*)?"
    r"|sys\.platform|os\.name|tempfile\.NamedTemporaryFile"
    r"|signal\.(SIG(?!INT$|TERM$|_)\w+|ITIMER_\w+|[sg]etitimer|alarm|pause|pthread_\w+|pidfd_\w+)"
    r"|os\.(fork|kill|killpg|[sg]et(sid|pgid|e?[ug]id|groups)|p(read|write)|posix_\w+|pidfd_open|wait(pid|id)"
    r"|fdatasync|fch(mod|own)|sched_\w+|sysconf|nice|statvfs|uname|getloadavg|open"
    r"|O_(NONBLOCK|NOFOLLOW|CLOEXEC|DIRECTORY|BINARY))"
    r"|socket\.(AF_UNIX|SO_REUSE\w+)|selectors\.(Poll|Epoll|Kqueue)Selector|\w+\.(add_signal_handler|is_mount)"
    r"|(start_new_session|process_group|preexec_fn|pass_fds|creationflags)="
    r"|(/proc|/bin/sh)(/\S*)?|(read|write)_text without an encoding"
)

ALLOWED = {
    "__init__.py: sys.platform": "the check of Python's version runs before any other module is parsed",
    "classroom/grading/worker.py: os.open": "the null device",
    "classroom/grading/autograder.py: /bin/sh": "a script for the grading server",
    "cli/output.py: os.open": "the null device",
    "server/logs/sink.py: os.open": "the null device",
    "cli/completion.py: import shlex.quote": "writes scripts for POSIX shells",
}


def uses(tree):
    for node in tree:
        match node:
            case ast.Import():
                yield from (f"import {alias.name}" for alias in node.names)
            case ast.ImportFrom():
                for alias in node.names:
                    yield from (f"import {node.module}.{alias.name}", f"{node.module}.{alias.name}")
            case ast.Attribute(value=ast.Name(id=name) | ast.Attribute(attr=name)):
                yield f"{name}.{node.attr}"
            case ast.keyword():
                yield f"{node.arg}="
            case ast.Constant(value=str()) if node.value.startswith("/"):
                yield node.value
            case ast.Call(func=ast.Attribute(attr="read_text" | "write_text" as name)):
                named = any(keyword.arg == "encoding" for keyword in node.keywords)
                if not named and len(node.args) <= (name == "write_text"):
                    yield f"{name} without an encoding"


def test_only_the_seam_uses_what_some_systems_lack():
    found = {
        f"{path.relative_to(PACKAGE).as_posix()}: {use}"
        for path in SOURCES
        if path.parent != PACKAGE / "platform"
        for use in filter(NOT_PORTABLE.fullmatch, uses(nodes(path)))
    }
    assert found == set(ALLOWED), "use raftkv.platform"


@pytest.mark.parametrize(
    "source",
    [
        *("import fcntl", "from signal import SIGKILL", "sys.platform", "self._loop.add_signal_handler"),
        *("Popen(a, process_group=0)", "f'/proc/{pid}/stat'", "path.write_text(text)", "from os import fork"),
    ],
)
def test_such_a_use_is_detected(source):
    assert any(map(NOT_PORTABLE.fullmatch, uses(ast.walk(ast.parse(source)))))


def test_the_seam_imports_with_the_standard_library_of_any_system():
    modules = [f"raftkv.platform.{path.stem}" for path in (PACKAGE / "platform").glob("[a-z]*.py")]
    hide = f"import sys; sys.modules.update(dict.fromkeys({MODULES.split('|')}[:6] + ['psutil', 'uvloop']))"
    subprocess.run([sys.executable, "-c", f"{hide}; import {', '.join(modules)}"], check=True)
