"""Every place that chooses a Python names the one in ``.python-version``."""

import subprocess
import sys
import tomllib

from raftkv.classroom.grading import kit
from tests.checkout import ROOT

VERSION = (ROOT / ".python-version").read_text(encoding="utf-8").strip()


def test_the_package_its_checks_and_the_kits_have_one_python():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    assert settings["project"]["requires-python"] == f">={VERSION}"
    assert settings["tool"]["mypy"]["python_version"] == VERSION
    assert settings["tool"]["ruff"]["target-version"] == f"py{VERSION.replace('.', '')}"
    assert f'python-version: "{VERSION}"' in kit.WORKFLOW
    assert f"--python {VERSION} " in kit.SETUP


def test_an_older_python_gets_one_message():
    program = "import sys; sys.version_info = (3, 14, 7); import raftkv.cli.main"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    (message,) = done.stderr.splitlines()
    assert done.returncode == 1 and f"raftkv needs Python {VERSION} or newer" in message
