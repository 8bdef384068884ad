"""Runs fuzzing campaigns, limited by inputs or by time, with one forked process per decoder.

libFuzzer exits each process itself, with an error status after a failing input.
"""

import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from pathlib import Path
from resource import RLIMIT_CPU, setrlimit
from signal import SIG_DFL, SIG_IGN, SIGINT, SIGTERM, SIGUSR1, signal
from tempfile import TemporaryDirectory
from traceback import print_exc
from typing import NamedTuple

import atheris

from tests.tools.fuzz.catalogue import REGRESSIONS, regressions
from tests.tools.fuzz.target import Target, measured
from tests.tools.fuzz.tracing import files_of, guiding, trace

ROOT = Path(__file__).parents[3]

MAX_MEMORY_MIB = 1024
"""Memory limit of a fuzzing process, including libFuzzer's corpus. Exceeding it is a finding."""

HUNG_SECONDS = 60
"""An input that takes longer counts as a hang. ``target.measured`` enforces a much lower CPU limit."""

_COUNT = re.compile(r"^(?:stat::number_of_executed_units: *|#)(\d+)", re.MULTILINE)
_PEAK = re.compile(r"^stat::peak_rss_mb: *(\d+)", re.MULTILINE)
_COVERED = re.compile(r"\bcov: (\d+)")


class Limits(NamedTuple):
    """The number of inputs and of seconds for each decoder; 0 means no limit."""

    inputs: int
    seconds: int


class Result(NamedTuple):
    """The result of fuzzing one decoder: the ``inputs`` tried, and the branches that they ``covered``.

    ``seconds`` is CPU time. ``finding`` is the path of a failing input and ``why`` its error; both are "" if
    nothing failed.
    """

    target: str
    inputs: int
    seconds: float
    covered: int
    peak_mib: int
    finding: str = ""
    why: str = ""


class _Process:
    """A forked process that fuzzes one decoder, with its corpus and its temporary files."""

    def __init__(self, target: Target, limits: Limits, corpus: Path | None) -> None:
        self.target = target
        self._directory = TemporaryDirectory(prefix="raftkv-fuzz-")
        self._path = Path(self._directory.name)
        (self._path / "found").mkdir()
        self._corpus = (corpus or self._path / "corpus") / target.name
        self._corpus.mkdir(parents=True, exist_ok=True)
        sys.stdout.flush()
        self.pid = os.fork()
        if not self.pid:
            self._run(limits)

    def _run(self, limits: Limits) -> None:
        signal(SIGTERM, SIG_DFL)
        signal(SIGINT, SIG_IGN)  # a terminal signals the whole group; the parent handles it
        log = os.open(self._path / "log", os.O_CREAT | os.O_WRONLY)
        for stream in (1, 2):
            os.dup2(log, stream)
        status = 1  # on success, libFuzzer exits the process itself
        try:
            with self.target.around():
                examples = [*self.target.seeds(), *(path.read_bytes() for path in regressions(self.target))]
                files = files_of(self.target.check, examples)
                for example in examples:
                    (self._corpus / sha256(example).hexdigest()).write_bytes(example)
                trace(files)
                check = guiding(saving_failures(measured(self.target.check), self._path / "found"))
                atheris.Setup([sys.argv[0], *self._options(limits.inputs, limits.seconds)], check)
                atheris.Fuzz()
        except Exception:
            print_exc()
            raise
        finally:
            os._exit(status)

    def _options(self, inputs: int, seconds: int) -> list[str]:
        """Return libFuzzer's arguments; the corpus directory comes last."""
        words = self._path / "words"
        words.write_text("".join(map(_quoted, self.target.words)) or "# none\n")
        options = {
            "runs": inputs or -1,
            "max_total_time": seconds,
            "max_len": self.target.longest,
            "timeout": HUNG_SECONDS,
            "rss_limit_mb": MAX_MEMORY_MIB,
            "print_final_stats": 1,
            "artifact_prefix": f"{self._path}/found/",
            "dict": words,
        }
        return [*(f"-{name}={value}" for name, value in options.items()), str(self._corpus)]

    def result(self, status: int, seconds: float) -> Result:
        """Return the result of the finished process, which used ``seconds`` of CPU time."""
        text = (self._path / "log").read_text("utf-8", "replace")
        inputs, covered, peak = (
            int((pattern.findall(text) or ["0"])[-1]) for pattern in (_COUNT, _COVERED, _PEAK)
        )
        result = Result(self.target.name, inputs, round(seconds, 1), covered, peak)
        ended = status in (0, SIGUSR1)  # the signal kills a process that has not started libFuzzer yet
        if not ended and not self._was_machine_pause():
            result = result._replace(finding=_kept(self.target, self._path / "found"), why=_reason(text))
        self._directory.cleanup()
        return result

    def _was_machine_pause(self) -> bool:
        """Return whether a reported hang was a pause of the machine: the input passes when run again."""
        hung = next((self._path / "found").glob("timeout-*"), None)
        if hung is None:
            return False
        pid = os.fork()
        if not pid:
            try:
                setrlimit(RLIMIT_CPU, (HUNG_SECONDS, HUNG_SECONDS))
                with self.target.around():
                    measured(self.target.check)(hung.read_bytes())
                os._exit(0)
            finally:
                os._exit(1)
        return os.waitpid(pid, 0)[1] == 0


def fuzz(
    targets: Iterable[Target], limits: Limits, jobs: int, corpus: Path | None = None
) -> Iterator[Result]:
    """Fuzz ``jobs`` decoders at a time and yield their results. Failing inputs are saved as regressions.

    ``corpus`` is a directory for the inputs that reached new code; a campaign resumes from its content. After
    an interrupt, the running processes stop and still report their results.
    """
    waiting, running = list(targets), dict[int, _Process]()

    def end(*_: object) -> None:
        waiting.clear()
        for pid in running:
            os.kill(pid, SIGUSR1)  # libFuzzer exits after the current input

    for number in (SIGINT, SIGTERM):
        signal(number, end)
    while waiting or running:
        while waiting and len(running) < jobs:
            process = _Process(waiting.pop(0), limits, corpus)
            running[process.pid] = process
        pid, status, usage = os.wait4(-1, 0)
        yield running.pop(pid).result(status, usage.ru_utime + usage.ru_stime)


def saving_failures(check: Callable[[bytes], object], directory: Path) -> Callable[[bytes], None]:
    """Wrap a check so that it saves a failing input. libFuzzer saves only those that crash the process."""

    def check_keeping(data: bytes) -> None:
        try:
            check(data)
        except BaseException:
            (directory / "failed").write_bytes(data)
            raise

    return check_keeping


def _quoted(word: bytes) -> str:
    """Return a line of libFuzzer's dictionary."""
    return '"' + "".join(f"\\x{byte:02x}" for byte in word) + '"\n'


def _kept(target: Target, found: Path) -> str:
    """Save the failing input as a regression and return its path, or "" if there is no such input."""
    for path in found.iterdir():
        data = path.read_bytes()
        kept = REGRESSIONS / target.name / sha256(data).hexdigest()[:12]
        kept.parent.mkdir(parents=True, exist_ok=True)
        kept.write_bytes(data)
        return str(kept.relative_to(ROOT))
    return ""


def _reason(text: str) -> str:
    """Return the last lines of the traceback or, without one, of the process's output."""
    _, raised, trace = text.partition("Uncaught Python exception")
    lines = [line for line in (trace if raised else text).splitlines() if line.strip()]
    ends = next((at for at, line in enumerate(lines) if line.startswith("==")), len(lines))
    return "\n".join(lines[max(0, ends - 8) : ends] if raised else lines[-8:])
