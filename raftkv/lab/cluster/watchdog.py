"""The watchdog: a process that cleans up after a chaos run or a test, however its owner exits.

    python -m raftkv.lab.cluster.watchdog DIRECTORY

Its stdin is a pipe from the owner. When the pipe closes or delivers an empty line, the watchdog kills every
process tree that it has started, even if paused, stops the local cluster in ``DIRECTORY/cluster`` if there
is one, and deletes the directory. It has its own session and ignores SIGINT, SIGTERM and SIGHUP, so signals
from the owner's terminal do not reach it.

Any other line is a JSON request to start a process::

    {"command": [...], "log": FILE, "environment": {...}}

The response has the fields of a ``Process``, or is ``{"error": ...}``. Because the watchdog starts these
processes itself, there is no moment at which one runs without its knowledge.

``{"tree": [...], "running": true}`` adds a ``ProcessTree`` that the owner starts to those that are killed,
and ``"running": false`` removes it.
"""

import json
import os
import queue
import secrets
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from raftkv.lab.cluster import launcher
from raftkv.lab.cluster.errors import LocalError
from raftkv.platform import processes, python, signals
from raftkv.platform.processes import Process, ProcessTree
lazy from raftkv.lab.cluster.cluster import LocalCluster

CLUSTER = "cluster"
"""The subdirectory in which the watchdog looks for a local cluster to stop."""

RESPONSE_SECONDS = 60.0
"""Seconds to wait for the watchdog to start a process. After that, ``start`` raises ``LocalError``."""

EXIT_SECONDS = 10.0
"""Seconds to wait for a killed process to exit. After that, the cleanup continues without it."""


class Watchdog:
    """Starts a watchdog process, and creates the temporary ``directory`` that it will delete.

    The directory's name begins with ``prefix``. The methods block, and may be called from any thread.
    """

    def __init__(self, prefix: str) -> None:
        self.directory = Path(tempfile.gettempdir(), prefix + secrets.token_hex(8))
        self._lock = threading.Lock()
        self._started: list[Process] = []
        self._process = subprocess.Popen(  # noqa: S603 - this Python and this module
            python.command("-m", __name__, str(self.directory)),
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=launcher.environment(os.environ),
            **processes.DETACHED,
        )
        try:
            self.directory.mkdir(mode=0o700)  # only now, so that it never exists unwatched
        except OSError:
            with self._process:
                self._process.kill()
            raise

    @property
    def pid(self) -> int:
        """The watchdog's process id."""
        return self._process.pid

    def start(self, command: Sequence[str], log: Path, environment: Mapping[str, str]) -> Process:
        """Start a detached process with its output appended to ``log``. Raises ``LocalError``."""
        with self._lock:
            response = self._call({"command": [*command], "log": str(log), "environment": {**environment}})
            if "error" in response:
                raise LocalError(f"{command[0]}: {response['error']}")
            # An empty command matches any command line, so a script that execs its program is still found.
            self._started.append(Process(**{**response, "command": ()}))
            return self._started[-1]

    def track(self, tree: Process, *, running: bool) -> None:
        """Have a process and its descendants killed at the end, or no longer if it is not ``running``.

        A tree replaces an earlier one with the same ``mark`` (an environment variable that its processes
        inherit), so it can be added before its root is started. Raises ``LocalError``.
        """
        with self._lock:
            self._call({"tree": tree, "running": running})

    def close(self) -> None:
        """Stop all processes and delete the directory. Safe to call repeatedly."""
        with self._lock:
            if self._process.returncode is None:
                self._process.communicate(b"\n")  # EOF is not enough: a forked child may hold the pipe open
            _clean_up(self._started, self.directory)  # nothing is left, unless the watchdog was killed

    def _call(self, request: Mapping[str, Any]) -> Any:
        """Send a request to the watchdog, and return its response. Raises ``LocalError``."""
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin is not None
        assert stdout is not None
        line = b""
        if not stdin.closed:
            lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
            try:
                stdin.write(json.dumps(request).encode() + b"\n")
                # In a thread, because Windows cannot wait for a pipe with a timeout.
                threading.Thread(target=lambda: lines.put(stdout.readline()), daemon=True).start()
                line = lines.get(timeout=RESPONSE_SECONDS)
            except queue.Empty:
                raise LocalError(f"the watchdog (pid {self.pid}) does not respond") from None
            except OSError:
                pass  # the pipe is broken
        if not line:
            raise LocalError(f"the watchdog (pid {self.pid}) has exited")
        return json.loads(line)


def main(directory: Path) -> None:
    """Serve requests until the owner is done or gone, then clean up."""
    signals.ignore_stop()
    started: list[Process] = []
    tracked: dict[str, Process] = {}
    try:
        with suppress(OSError):  # the owner exited before it read a response
            while line := sys.stdin.readline().strip():
                request = json.loads(line)
                response = _track(request, tracked) if "tree" in request else _start(request, started)
                sys.stdout.write(json.dumps(response) + "\n")
                sys.stdout.flush()
    finally:
        _clean_up([*tracked.values(), *started], directory)
    os._exit(0)  # a normal exit would flush stdout, whose reader may be gone


def _track(request: dict[str, Any], tracked: dict[str, Process]) -> dict[str, Any]:
    """Add a process tree to those that are killed at the end, or remove it. Return the empty response.

    A tree is identified by its ``mark``, an environment variable that its processes inherit.
    """
    tree = Process(*request["tree"])._replace(command=())  # an empty command matches any command line
    if request["running"]:
        tracked[tree.mark] = tree
    else:
        tracked.pop(tree.mark, None)
    return {}


def _start(request: dict[str, Any], started: list[Process]) -> dict[str, Any]:
    """Start the requested process and add it to ``started``. Return its identity, or the error."""
    try:
        process = processes.start(request["command"], Path(request["log"]), request["environment"])
    except OSError as error:
        return {"error": str(error)}
    # An empty command matches any command line: an etcd on PATH may be a script that execs the binary.
    started.append(process._replace(command=()))
    return started[-1]._asdict()


def _clean_up(started: Sequence[Process], directory: Path) -> None:
    """Kill the process trees, stop the local cluster in ``directory`` if there is one, and delete it."""
    killed = []
    for process in started:
        tree = ProcessTree(*process)
        if tree.kill():
            killed.append(tree)
    for tree in killed:
        tree.wait_gone(EXIT_SECONDS)
    if (directory / CLUSTER).exists():
        with suppress(LocalError):  # the owner may not have finished creating it
            LocalCluster.open(directory / CLUSTER).down()
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
