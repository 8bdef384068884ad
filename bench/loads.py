"""Runs ``steady.py`` as a subprocess to load a member, and collects its measurements."""

import json
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple, Self

from systems import BenchError

STEADY = Path(__file__).with_name("steady.py")
CONNECTIONS = 64
LOAD_SECONDS = 900
WATCH_SECONDS = 0.005
QUIET_SECONDS = 2.0


class Samples(NamedTuple):
    """The due time (monotonic seconds) and the latency (milliseconds) of each put.

    ``failed`` counts puts without status 200. ``behind`` is the generator's own worst delay, in seconds.
    """

    puts: list[tuple[float, float]]
    failed: int
    behind: float

    def __bool__(self) -> bool:
        return bool(self.puts)

    @property
    def begin(self) -> float:
        """When the first put was due."""
        return min(due for due, _ in self.puts)

    def where(self, chosen: Callable[[float], bool]) -> Samples:
        """Return the puts whose due time satisfies ``chosen``."""
        return self._replace(puts=[put for put in self.puts if chosen(put[0])])

    def quantile(self, share: float) -> float:
        """Return a latency quantile in milliseconds."""
        if not self.puts:
            raise BenchError("no put was measured")
        ordered = sorted(latency for _, latency in self.puts)
        return ordered[min(len(ordered) - 1, int(share * len(ordered)))]

    def worst(self) -> float:
        """Return the highest latency in milliseconds."""
        return max(latency for _, latency in self.puts)


def load_keys(url: str, first: int, keys: int) -> float:
    """Write the keys from number ``first`` up to ``keys``; return the seconds it took."""
    command = [sys.executable, str(STEADY), url, "--load", "--first", str(first), "--keys", str(keys)]
    with tempfile.NamedTemporaryFile() as out:
        command += ["--out", out.name]
        done = subprocess.run(command, capture_output=True, text=True, timeout=LOAD_SECONDS, check=False)
        if done.returncode:
            raise BenchError(f"the load failed: {done.stderr.strip() or done.returncode}")
        seconds: float = json.load(out)["seconds"]
        return seconds


def steady_puts(url: str, keys: int, rate: float, seconds: float) -> Samples:
    """Put at ``rate`` for ``seconds``. Raises BenchError when a put failed."""
    with background_load(url, keys, rate, seconds) as load:
        samples = load.result()
    if samples.failed:
        raise BenchError(f"{samples.failed} puts failed")
    return samples


class BackgroundLoad:
    """A running fixed-rate load."""

    def __init__(self, process: subprocess.Popen[str], out: Path) -> None:
        self._process = process
        self._out = out

    def stop(self) -> Samples:
        """Stop the load and return its samples."""
        self._process.send_signal(signal.SIGTERM)
        return self.result()

    def result(self) -> Samples:
        """Wait for the load to finish and return its samples."""
        _, errors = self._process.communicate()
        if self._process.returncode:
            raise BenchError(f"the load failed: {errors.strip() or self._process.returncode}")
        fields: dict[str, Any] = json.loads(self._out.read_text(encoding="utf-8"))
        puts = [(due, seconds * 1000) for due, seconds in fields["samples"]]
        return Samples(puts, fields["failed"], fields["behind"])


@contextmanager
def background_load(
    url: str, keys: int, rate: float, seconds: float = 0, *, stamp: bool = False
) -> Iterator[BackgroundLoad]:
    """Put at ``rate`` for ``seconds``, until ``stop`` is called, or until the block exits.

    With ``stamp``, each value begins with its send time; see ``steady.py``.
    """
    command = [sys.executable, str(STEADY), url, "--keys", str(keys), "--rate", str(rate)]
    command += ["--seconds", str(seconds), "--connections", str(CONNECTIONS)]
    command += ["--stamp"] * stamp
    with tempfile.NamedTemporaryFile() as out:
        command += ["--out", out.name]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            try:
                yield BackgroundLoad(process, Path(out.name))
            finally:
                process.kill()


class Window(NamedTuple):
    """The interval in which a snapshot was being written, in monotonic seconds."""

    begin: float
    end: float


class SnapshotWatch:
    """Records when members write snapshots, by polling their data directories for unfinished files."""

    def __init__(self, data_folders: Sequence[Path]) -> None:
        self.windows: list[Window] = []
        self._directories = [directory / "member" / "snap" for directory in data_folders]
        self._begun: dict[Path, float] = {}
        self._quiet_since = time.monotonic()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="snapshot-watch")

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()
        now = time.monotonic()
        self.windows += [Window(begin, now) for begin in self._begun.values()]

    def wait_quiet(self, seconds: float = QUIET_SECONDS) -> None:
        """Wait until no member has been writing a snapshot for ``seconds``."""
        while time.monotonic() - self._quiet_since < seconds:
            time.sleep(0.1)

    def _run(self) -> None:
        while not self._ended.wait(WATCH_SECONDS):
            now = time.monotonic()
            there = {
                path
                for directory in self._directories
                if directory.is_dir()
                for path in directory.glob("*.draft")
            }
            for path in there - self._begun.keys():
                self._begun[path] = now
            for path in self._begun.keys() - there:
                self.windows.append(Window(self._begun.pop(path), now))
            if there:
                self._quiet_since = now
