"""Regenerates the two files of pinned versions from which ``cluster.sh`` installs.

    python -m tests.tools.lock [--upgrade]

``requirements.txt`` has the runtime and build dependencies and the extras for certificates and JWT, with
hashes. ``constraints.txt`` has the version of every test tool, of which each test level installs a part.

It needs uv (``pip install uv``), which resolves versions for all platforms. Pinned versions are
kept unless they no longer fit or ``--upgrade`` is given.
"""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
LOCK = ROOT / "requirements.txt"
CONSTRAINTS = ROOT / "constraints.txt"
EXTRAS = ("certs", "jwt")
"""The extras that a member uses; the others are for tools."""

PIP = "pip>=26.3"
"""A pip that installs dependency groups."""


def pinned(file: Path = LOCK) -> dict[str, str]:
    """Return the version of each package in a file: the newest, if systems differ."""
    text = file.read_text(encoding="utf-8")
    return {pin[1]: pin[2] for pin in re.finditer(r"^([\w.-]+)==(\S+)", text, re.MULTILINE)}


def write_pins(file: Path, requirements: list[str], *options: str) -> None:
    """Pin the project's dependencies and these further requirements. Exits if uv fails."""
    oldest = PROJECT["project"]["requires-python"].removeprefix(">=")
    command = ["uv", "pip", "compile", "--quiet", "--universal", "--no-annotate", *options]
    command += ["--python-version", oldest, "--custom-compile-command", "python -m tests.tools.lock"]
    command += ["--output-file", file.name, *sys.argv[1:], "pyproject.toml", "-"]
    done = subprocess.run(command, cwd=ROOT, input="\n".join(requirements), text=True, check=False)
    if done.returncode:
        sys.exit(done.returncode)


def main() -> None:
    extras = [f"--extra={extra}" for extra in EXTRAS]
    write_pins(LOCK, PROJECT["build-system"]["requires"], "--generate-hashes", *extras)
    write_pins(CONSTRAINTS, [PIP], "--extra=test", *extras, f"--constraint={LOCK.name}")


if __name__ == "__main__":
    main()
