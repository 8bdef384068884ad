"""Helpers that run the real ``raftkv`` command in a test's directory."""

import io
import json
import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import chdir, contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from raftkv.cli.main import main
from raftkv.lab.cluster.processes import wait_until

ROOT = Path(__file__).parent.parent.parent
SECONDS = 40
"""Timeout for every wait in these tests."""


def environment(**variables: str) -> dict[str, str]:
    """Return this process's environment without raftkv's settings, plus ``variables``."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}
    return kept | variables


class Started(NamedTuple):
    """A running command, and the file that receives its stdout and stderr."""

    process: subprocess.Popen[bytes]
    output: Path

    def wait_for(self, text: str) -> None:
        """Wait until ``text`` was printed."""
        assert wait_until(lambda: text in self.text(), SECONDS), f"no {text!r} in: {self.text()}"

    def text(self) -> str:
        return self.output.read_text(encoding="utf-8")

    def signal(self, number: signal.Signals) -> int:
        """Send a signal and return the exit code."""
        self.process.send_signal(number)
        return self.process.wait(SECONDS)


class Command:
    """Runs ``raftkv`` as a subprocess in ``directory``. Its cluster is in ``directory/.raftkv``."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.root = directory / ".raftkv"

    def __call__(
        self, *words: str, stdin: str | None = None, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, "-m", "raftkv", *words],
            cwd=self.directory,
            env=environment(**variables),
            input="" if stdin is None else stdin,
            capture_output=True,
            text=True,
            timeout=SECONDS,
            check=False,
        )

    @contextmanager
    def started(self, *words: str, **variables: str) -> Iterator[Started]:
        """Start the command in the background, and kill it when the block ends."""
        with (self.directory / "output").open("w", encoding="utf-8") as output:
            process = subprocess.Popen(
                [sys.executable, "-m", "raftkv", *words],
                cwd=self.directory,
                env=environment(**variables),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )
        with process:
            try:
                yield Started(process, self.directory / "output")
            finally:
                process.kill()

    def json(self, *words: str) -> Any:
        """Run a subcommand with ``--json`` and return the parsed output."""
        return json.loads(self(*words, "--json").stdout)

    def pids(self) -> dict[str, int | None]:
        """Return each member's pid, or None if it is not running."""
        return {member["name"]: member["pid"] for member in self.json("ps")}

    def end(self) -> None:
        """Stop any cluster that the test left running."""
        if (self.root / "raftkv-cluster.json").exists():
            self("down")


class Here(Command):
    """Runs ``raftkv`` in this process, which avoids the start-up time of a subprocess."""

    def __call__(
        self, *words: str, stdin: str | None = None, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        output, errors = io.TextIOWrapper(io.BytesIO()), io.StringIO()
        before = signal.getsignal(signal.SIGTERM)
        try:
            with (
                chdir(self.directory),
                patch.dict(os.environ, environment(**variables), clear=True),
                patch("sys.stdin", io.StringIO(stdin)),
                redirect_stdout(output),
                redirect_stderr(errors),
            ):
                code = main(words)
        finally:
            signal.signal(signal.SIGTERM, before)
        output.seek(0)
        return subprocess.CompletedProcess(words, code, output.read(), errors.getvalue())


def must(command, *words, **more):
    """Run a subcommand that has to succeed, and return its output."""
    done = command(*words, **more)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def steps_in(message):
    """Return the words of each command that a message gives to be pasted. Those after "see:" only look."""
    lines = re.findall(r"(?:(?<!see): |^ +)((?:raftkv|mv) .*)", message, re.M)
    return [shlex.split(line) for line in lines]


def run_steps(command, steps, **variables):
    """Run commands as ``set -e`` would, and confirm any question."""
    assert steps
    for program, *words in steps:
        if program == "mv":
            subprocess.run([program, *words], cwd=command.directory, check=True)
        else:
            must(command, *words, stdin="y\n", **variables)


def follow(command, message, goal):
    """Run the commands that a message gives after ``goal``."""
    advice = re.search(rf"{re.escape(goal)}(: .*|:(\n +(raftkv|mv) .*)+)", message)
    assert advice, message
    run_steps(command, steps_in(advice[1]))


def ports_text(ports: list[int]) -> str:
    return ",".join(map(str, ports))
