"""How ``cluster.sh`` chooses a Python and keeps ``.venv`` working, with scripts in place of the Pythons."""

import shutil
import subprocess
import sys

import pytest

from tests.checkout import ROOT

pytestmark = pytest.mark.slow

FAKE_PYTHON = """#!/bin/sh
echo "$*" >>"$HOME/calls"
case "$*" in
    --version) echo "Python 3.MINOR.0" ;;
    *version_info*) exec "$REAL_PYTHON" -I -S -c "import sys; sys.version_info = (3, MINOR, 0); $2" ;;
    *purelib*) [ -d "$VENV/lib/python3.MINOR" ] ;;
    *'-m venv'*)
        mkdir -p "$VENV/bin" "$VENV/lib/python3.MINOR"
        if [ -n "$VENV_FAILS" ]; then exit 1; fi
        ln -s "$0" "$VENV/bin/python"
        echo "#!$VENV/bin/python" >"$VENV/bin/pip" ;;
    *'-m pip'*)
        if [ -n "$PIP_ERROR" ]; then echo "$PIP_ERROR"; exit 1; fi
        printf '#!/bin/sh\\necho installed for 3.MINOR\\n' >"$VENV/bin/raftkv"
        chmod +x "$VENV/bin/raftkv" ;;
esac
"""


class Machine:
    """A checkout, and a PATH with only the Pythons that a test installs."""

    def __init__(self, home):
        self.home = home
        self.checkout = home / "raftkv-main (1)"
        self.checkout.mkdir()
        for name in ("cluster.sh", "pyproject.toml", "requirements.txt", "constraints.txt"):
            shutil.copy(ROOT / name, self.checkout)
        for name in ("cat", "chmod", "cksum", "dirname", "grep", "ln", "ls", "mkdir", "rm", "tail"):
            (home / name).symlink_to(shutil.which(name))

    def install(self, name, minor):
        new = self.home / "new"
        new.write_text(FAKE_PYTHON.replace("MINOR", str(minor)))
        new.chmod(0o755)
        new.replace(self.home / name)

    def run(self, pip_error="", venv_fails="", arguments=("version",)):
        (self.home / "calls").write_text("")
        variables = {"PATH": self.home, "HOME": self.home, "VENV": self.checkout / ".venv"}
        variables |= {"REAL_PYTHON": sys.executable, "PIP_ERROR": pip_error, "VENV_FAILS": venv_fails}
        command = [self.checkout / "cluster.sh", *arguments]
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


@pytest.mark.parametrize(
    ("pythons", "chosen"),
    [
        ({"python3": 15}, 15),
        ({"python3": 11, "python3.15": 15}, 15),
        ({"python3": 16, "python3.15": 15}, 15),
        ({"python3": 16}, 16),
    ],
)
def test_a_claimed_python_is_preferred_and_a_newer_one_is_tried(machine, pythons, chosen):
    for name, minor in pythons.items():
        machine.install(name, minor)
    assert machine.run().stdout == f"installed for 3.{chosen}\n"


def test_an_older_python_gets_one_message_and_the_environment_stays(machine):
    machine.install("python3", 15)
    machine.run()
    machine.install("python3", 14)
    done = machine.run()
    (message,) = done.stderr.splitlines()
    assert done.returncode == 1 and "needs Python 3.15" in message
    assert (machine.checkout / ".venv/bin/raftkv").exists()


@pytest.mark.parametrize(("minor", "is_rebuilt"), [(15, False), (16, True)])
def test_only_another_minor_version_rebuilds_the_environment(machine, minor, is_rebuilt):
    machine.install("python3", 15)
    machine.run()
    machine.run()
    machine.install("python3", minor)
    done = machine.run()
    assert (done.stdout, "installing" in done.stderr) == (f"installed for 3.{minor}\n", is_rebuilt)


def test_a_copied_checkout_gets_a_new_environment(machine):
    machine.install("python3", 15)
    machine.run()
    (machine.checkout / ".venv/lib/stale").touch()
    (machine.checkout / ".venv/notes.txt").touch()
    machine.checkout = shutil.copytree(machine.checkout, machine.home / "copy", symlinks=True)
    assert machine.run().stdout == "installed for 3.15\n"
    assert not (machine.checkout / ".venv/lib/stale").exists()
    assert (machine.checkout / ".venv/notes.txt").exists()


@pytest.mark.parametrize("failure", ["venv_fails", "pip_error"])
def test_an_interrupted_installation_is_completed(machine, failure):
    machine.install("python3", 15)
    assert machine.run(**{failure: "yes"}).returncode == 1
    assert machine.run().stdout == "installed for 3.15\n"


def test_an_empty_directory_becomes_the_environment(machine):
    machine.install("python3", 15)
    (machine.checkout / ".venv").mkdir()
    assert machine.run().stdout == "installed for 3.15\n"


def write_environment(directory, options, *files):
    """Write what remains of an environment whose Python is gone."""
    directory.mkdir()
    (directory / "pyvenv.cfg").write_text(f"command = /usr/bin/python3 -m venv {options}{directory}\n")
    for name in files:
        (directory / name).write_text("text")


def contents(directory):
    return {file.name: file.read_text() for file in directory.iterdir()}


def test_the_environment_of_an_earlier_release_is_made_again(machine):
    machine.install("python3", 15)
    write_environment(machine.checkout / ".venv", "--clear ", "install.log", ".installed-run")
    assert machine.run().stdout == "installed for 3.15\n"


@pytest.mark.parametrize(
    ("is_link", "options", "files"),
    [
        (False, "", []),
        (False, "--clear ", []),
        (False, "", ["install.log", ".installed-run"]),  # the script has installed raftkv into it
        (True, "", []),
        (True, "", [".made-by-cluster.sh"]),  # it belongs to another checkout
    ],
)
def test_a_users_environment_is_never_emptied(machine, is_link, options, files):
    machine.install("python3", 15)
    venv = machine.checkout / ".venv"
    own = machine.home / "own" if is_link else venv
    write_environment(own, options, "notes.txt", *files)
    if is_link:
        venv.symlink_to(own)
    before = contents(own)
    done = machine.run()
    assert (done.returncode, contents(venv)) == (1, before)
    assert f"{venv} is a link or was not made by this script" in done.stderr


def test_an_ordinary_call_starts_no_python_of_its_own(machine):
    machine.install("python3", 15)
    for _ in range(3):
        assert machine.run().returncode == 0
    assert (machine.home / "calls").read_text() == ""


@pytest.mark.parametrize(
    ("error", "needs_compiler"),
    [
        ("ERROR: Failed building wheel for cffi", True),
        ("Cargo, the Rust package manager, is not installed or is not on PATH.", True),
        ("ERROR: No matching distribution found for cffi (from /home/compilers/requirements.txt)", False),
    ],
)
def test_a_failed_installation_names_its_cause(machine, error, needs_compiler):
    machine.install("python3", 16)
    done = machine.run(error)
    assert done.returncode == 1
    assert ("Install a compiler" in done.stderr) == needs_compiler
    assert ("package index" in done.stderr) != needs_compiler


@pytest.mark.parametrize("parts", [[], ["--lab"], ["--store", "--course"]])
def test_the_tests_of_parts_need_only_the_default_libraries(machine, parts):
    machine.install("python3", 15)
    machine.run(arguments=["test", *parts])
    assert (machine.checkout / ".venv/.installed-default").exists()
    assert not (machine.checkout / ".venv/.installed-test").exists()
