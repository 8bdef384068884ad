"""Regenerates ``requirements.txt``: the runtime and build dependencies, with versions and hashes.

    python -m tests.tools.lock [--upgrade]

It includes the extras for certificates and JWT. It needs uv (``pip install uv``), which resolves versions for
all platforms. Pinned versions are kept unless they no longer fit or ``--upgrade`` is given. ``cluster.sh``
installs from the file.
"""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
LOCK = ROOT / "requirements.txt"
EXTRAS = ("certs", "jwt")
"""The extras that a member uses; the others are for tools."""


def pinned() -> dict[str, str]:
    """Return the version of each package in the file."""
    text = LOCK.read_text(encoding="utf-8")
    return {pin[1]: pin[2] for pin in re.finditer(r"^([\w.-]+)==(\S+)", text, re.MULTILINE)}


def main() -> int:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    oldest = project["project"]["requires-python"].removeprefix(">=")
    command = ["uv", "pip", "compile", "--quiet", "--universal", "--generate-hashes", "--no-annotate"]
    command += ["--python-version", oldest, "--custom-compile-command", "python -m tests.tools.lock"]
    command += [f"--extra={extra}" for extra in EXTRAS]
    command += ["--output-file", LOCK.name, *sys.argv[1:], "pyproject.toml", "-"]
    to_build = "\n".join(project["build-system"]["requires"])
    return subprocess.run(command, cwd=ROOT, input=to_build, text=True, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
