"""Starts, kills and inspects local raftkv and etcd clusters through one interface.

Both get the same flags where possible, the same directory and their default timeouts. Members are observed
only from outside: through the pid, /proc and the client port. etcd is the program named in
``RAFTKV_TEST_ETCD``, or else the one on ``PATH``.
"""

import argparse
import json
import os
import platform
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from importlib.metadata import version
from pathlib import Path
from statistics import median
from typing import Any, Literal, NamedTuple, NoReturn
from urllib.parse import urlsplit

from raftkv.errors import RaftKvError
from raftkv.lab.cluster import LocalError
from raftkv.lab.cluster.launcher import MemberChild, MemberConfig, bundled_etcd

ROOT = Path(__file__).parent.parent
WATCHED = Path("bench", "watched_member.py")
HOST = "127.0.0.1"
START_SECONDS = 120.0
POLL_SECONDS = 0.01

System = Literal["raftkv", "etcd"]


class BenchError(Exception):
    """The run is invalid, for the reason given."""


def find_etcd() -> str:
    """Return the path of the etcd to compare with. Raises BenchError, which says how to get one."""
    named = os.environ.get("RAFTKV_TEST_ETCD")
    directories = os.get_exec_path()
    if bundled_etcd():  # the tests' old release, whose script is beside this Python
        directories = [one for one in directories if Path(one) != Path(sys.executable).parent]
    if found := shutil.which(named or "etcd", path=os.pathsep.join(directories)):
        return found
    problem = (
        f"RAFTKV_TEST_ETCD is {named}, which is not a program" if named else "found no etcd to compare with"
    )
    raise BenchError(
        f"{problem}.\nDownload etcd 3.5 from https://github.com/etcd-io/etcd/releases, and set "
        "RAFTKV_TEST_ETCD to the program's path.\n"
        f"On Debian: export RAFTKV_TEST_ETCD=$({shlex.quote(str(ROOT / '.ci' / 'debian-etcd'))})"
    )


class Memory(NamedTuple):
    """Resident memory of a process in MB (10^6 bytes); ``anonymous`` leaves mapped files out."""

    resident: float
    anonymous: float


class Member:
    """One member of a cluster, running or not. ``checkout`` has the source of a raftkv member."""

    def __init__(self, system: System, name: str, directory: Path, checkout: Path = ROOT) -> None:
        self.system: System = system
        self._checkout = checkout
        self.name = name
        self.directory = directory
        self.config = MemberConfig.on_free_ports(name, self.data)
        self.url = self.config.client_url
        self.peer_url = self.config.peer_url
        self.port = urlsplit(self.url).port or 0
        self._process: MemberChild | None = None

    @property
    def data(self) -> Path:
        """The data directory."""
        return self.directory / "data"

    @property
    def log(self) -> Path:
        """The file with the member's output."""
        return self.directory / "log"

    @property
    def runs(self) -> bool:
        """Whether the process is running."""
        return self._process is not None and self._process.is_running

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def start(self, cluster: Sequence[MemberConfig], flags: Sequence[str]) -> None:
        """Start the process, without waiting until it is ready."""
        self.directory.mkdir(parents=True, exist_ok=True)
        level = "error" if self.system == "etcd" else "info"
        command = [*self.program(), *self.config.flags(cluster), "--log-level", level, *flags]
        name = f"{self.system} {self.name}"
        self._process = MemberChild(name, command, self.log, environment(self._checkout), own_group=True)

    def kill(self) -> None:
        """Kill the process without letting it shut down."""
        if self._process is not None:
            self._process.crash()

    def check_running(self) -> None:
        """Raise BenchError with the tail of the log if the process has exited."""
        assert self._process is not None
        try:
            self._process.check_running()
        except LocalError as error:
            raise BenchError(str(error)) from None

    def memory(self) -> Memory:
        """Return how much memory the process has now."""
        status = Path(f"/proc/{self.pid}/status").read_text(encoding="ascii")
        kilobytes = {
            line.split(":")[0]: int(line.split()[1]) for line in status.splitlines() if line.endswith(" kB")
        }
        return Memory(kilobytes["VmRSS"] * 1024 / 1e6, kilobytes["RssAnon"] * 1024 / 1e6)

    def descriptors(self) -> int:
        """Return how many files and sockets the process has open."""
        return len(list(Path(f"/proc/{self.pid}/fd").iterdir()))

    def cpu_seconds(self) -> float:
        """Return the CPU time that the process has used so far."""
        return cpu_seconds(self.pid)

    def post(self, path: str, body: dict[str, Any], timeout: float = 10.0) -> dict[str, Any]:
        """Send one request to this member. Raises OSError, ValueError."""
        request = urllib.request.Request(
            self.url + path, json.dumps(body).encode(), {"Content-Type": "application/json"}
        )
        with urllib.request.urlopen(request, timeout=timeout) as reply:
            answer: dict[str, Any] = json.load(reply)
            return answer

    def counters(self) -> dict[str, Any]:
        """Return a raftkv member's counters."""
        with urllib.request.urlopen(self.url + "/raftkv/v1/counters", timeout=10) as reply:
            answer: dict[str, Any] = json.load(reply)
            return answer

    def status(self) -> dict[str, Any]:
        """Return the member's response to a Status request."""
        return self.post("/v3/maintenance/status", {})

    def can_read(self) -> bool:
        """Return whether a linearizable read succeeds."""
        try:
            self.post("/v3/kv/range", {"key": "AA==", "range_end": "AA==", "limit": "1"}, timeout=2)
        except OSError, ValueError:
            return False
        return True

    def wait_readable(self, seconds: float = START_SECONDS) -> float:
        """Wait for the first linearizable read; return the seconds it took."""
        assert self._process is not None
        begin = time.perf_counter()
        try:
            self._process.wait_ready(self.can_read, seconds, POLL_SECONDS)
        except LocalError as error:
            raise BenchError(str(error)) from None
        return time.perf_counter() - begin

    def gc_pauses(self) -> dict[str, float]:
        """Return the count and the longest pause in ms of a raftkv member's garbage collections.

        Includes earlier starts of the member. Collections of generation 0 count only from one millisecond.
        """
        lines = [line.split() for line in self._pauses.read_text(encoding="ascii").splitlines()]
        found: dict[str, float] = {}
        for generation in ("0", "1", "2"):
            took = [float(milliseconds) for number, milliseconds in lines if number == generation]
            found[f"gc_{generation}"] = len(took)
            found[f"gc_{generation}_longest_ms"] = max(took, default=0.0)
        return found

    def long_iterations(self) -> list[float]:
        """Return the CPU ms of each long iteration of the event loop so far: see ``watched_member.py``."""
        lines = [line.split() for line in self._pauses.read_text(encoding="ascii").splitlines()]
        return [float(milliseconds) for kind, milliseconds in lines if kind == "loop"]

    @property
    def _pauses(self) -> Path:
        return self.directory / "pauses"

    def program(self) -> list[str]:
        """Return the command line without the member's flags."""
        if self.system == "etcd":
            return [find_etcd()]
        return [sys.executable, str(self._checkout / WATCHED), str(self._pauses), "serve"]


class Cluster:
    """A cluster of raftkv or of etcd."""

    def __init__(
        self, system: System, directory: Path, size: int, flags: Sequence[str] = (), checkout: Path = ROOT
    ) -> None:
        self.system: System = system
        self.members = [Member(system, f"n{n + 1}", directory / f"n{n + 1}", checkout) for n in range(size)]
        self._flags = flags

    def start(self, *members: Member) -> None:
        """Start these members, by default all that are not running."""
        cluster = [member.config for member in self.members]
        for member in members or [member for member in self.members if not member.runs]:
            member.start(cluster, self._flags)

    def wait_ready(self) -> None:
        """Wait until every member that runs answers a linearizable read."""
        for member in self.members:
            if member.runs:
                member.wait_readable()

    def leader(self) -> Member:
        """Wait for a leader and return it."""
        deadline = time.perf_counter() + START_SECONDS
        while time.perf_counter() < deadline:
            for member in self.members:
                if member.runs:
                    status = member.status()
                    if status.get("leader", "0") == status["header"]["member_id"] != "0":
                        return member
            time.sleep(0.1)
        raise BenchError(f"{self.system}: no leader was elected")

    def follower(self) -> Member:
        """Wait for a leader and return another member."""
        leader = self.leader()
        return next(member for member in self.members if member is not leader)

    def cpu_seconds(self) -> float:
        """Return the CPU time that the running members have used so far."""
        return sum(member.cpu_seconds() for member in self.members if member.runs)

    def kill(self) -> None:
        """Kill all members."""
        for member in self.members:
            member.kill()


def cpu_seconds(pid: int) -> float:
    """Return the user and system CPU time of a process."""
    return time.clock_gettime(~pid << 3 | 2)  # Linux's clock_getcpuclockid; /proc counts only in 10 ms


def fsync_loop(directory: Path) -> float:
    """Return the median seconds of a write and fsync in a preallocated file, as the WAL makes them.

    Raises BenchError on an in-memory file system, where fsync costs nothing.
    """
    kind = subprocess.run(["stat", "-f", "-c", "%T", directory], capture_output=True, text=True, check=False)
    if kind.stdout.strip() in ("tmpfs", "ramfs"):
        raise BenchError(f"{directory} is in memory; choose a directory on a disk")
    data = os.urandom(512)
    times: list[float] = []
    with (directory / "loop").open("wb", buffering=0) as file:
        file.write(bytes(8 << 20))
        os.fsync(file.fileno())
        for number in range(1000):
            begin = time.perf_counter()
            os.pwrite(file.fileno(), data, number * len(data))
            os.fdatasync(file.fileno())
            times.append(time.perf_counter() - begin)
    return median(times)


def new_parser(description: str | None) -> argparse.ArgumentParser:
    """Return a parser with the options of ``run``. Its help is a script's docstring."""
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    text = "directory for the data, on the disk to measure (default: .)"
    parser.add_argument("--folder", type=Path, default=Path.cwd(), metavar="DIR", help=text)
    return parser


def run(measure: Callable[[Path, argparse.Namespace], int | None], options: argparse.Namespace) -> NoReturn:
    """Measure in a temporary directory and exit. However that ends, members stop and their data goes."""
    ending = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

    def interrupt(number: int, frame: object) -> None:
        for ignored in ending:  # a second signal must not cut the cleanup short
            signal.signal(ignored, signal.SIG_IGN)
        raise KeyboardInterrupt

    for number in ending:
        signal.signal(number, interrupt)
    try:
        with tempfile.TemporaryDirectory(prefix=".raftkv-bench-", dir=options.folder.absolute()) as directory:
            sys.exit(measure(Path(directory), options))
    except (BenchError, RaftKvError, OSError) as error:
        sys.exit(f"{Path(sys.argv[0]).name}: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


@contextmanager
def running(
    system: System,
    directory: Path,
    size: int,
    flags: Sequence[str] = (),
    but: Sequence[int] = (),
    *,
    checkout: Path = ROOT,
) -> Iterator[Cluster]:
    """Run a cluster during the block. ``but`` lists the indexes of members not to start."""
    cluster = Cluster(system, directory, size, flags, checkout)
    try:
        cluster.start(*(member for place, member in enumerate(cluster.members) if place not in but))
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.kill()
        shutil.rmtree(directory, ignore_errors=True)


@contextmanager
def side_by_side(directory: Path, size: int, options: argparse.Namespace) -> Iterator[dict[str, Cluster]]:
    """Run the clusters to compare, by name: etcd, the ``--baseline`` checkout or both, and last this one."""
    wanted: dict[str, tuple[System, Path]] = {}
    if options.baseline is None or options.etcd:
        wanted["etcd"] = "etcd", ROOT
    if options.baseline is not None:
        wanted["baseline"] = "raftkv", options.baseline
    wanted["raftkv"] = "raftkv", ROOT
    with ExitStack() as stack:
        yield {
            name: stack.enter_context(running(system, directory / name, size, checkout=checkout))
            for name, (system, checkout) in wanted.items()
        }


def median_round[T](
    rounds: Iterable[tuple[T, T]], figure: Callable[[Any], float] = float
) -> tuple[T, T, list[str]]:
    """Return the round with the median ratio of raftkv's figure to the other's; of two, the lower one.

    A round is the other system's result and raftkv's. The third item holds two cells for a table: that
    round's ratio, and the range over all rounds.
    """
    ordered = sorted(rounds, key=lambda pair: figure(pair[1]) / figure(pair[0]))
    ratios = [figure(ours) / figure(theirs) for theirs, ours in ordered]
    middle = (len(ordered) - 1) // 2
    return *ordered[middle], [f"**{ratios[middle]:.2f}**", f"{ratios[0]:.2f}-{ratios[-1]:.2f}"]


def add_comparison_arguments(
    parser: argparse.ArgumentParser, rounds: int = 3, *, has_workloads: bool = True
) -> None:
    """Add the options that compare.py, rpc.py and start.py share."""
    add = parser.add_argument
    add("--rounds", type=_positive, default=rounds, metavar="K", help="default: %(default)s")
    add("--baseline", type=_checkout, metavar="DIR", help="compare with another checkout of raftkv, not etcd")
    if has_workloads:
        add("--etcd", action="store_true", help="with --baseline: compare with etcd too, in the same rounds")
        add("--seconds", type=_positive, default=5, metavar="S", help="duration of each run (default: 5)")
        add(
            "--only",
            action="append",
            metavar="TEXT",
            help="only workloads with TEXT in their name (^ and $ mark its ends); repeatable",
        )
        add("--json", type=Path, metavar="FILE", help="write all results to this file")


def selected(options: argparse.Namespace, workloads: Sequence[Any]) -> list[Any]:
    """Return the workloads whose name ``--only`` selects. Raises BenchError if there is none."""
    found = [work for work in workloads if any(text in f"^{work.name}$" for text in options.only or [""])]
    if not found:
        raise BenchError("--only selects no workload")
    return found


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError("must be a whole number of at least 1")
    return int(text)


def _checkout(text: str) -> Path:
    if not (Path(text) / WATCHED).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a checkout of raftkv: it has no {WATCHED}")
    return Path(text).resolve()


def versions(baseline: Path | None) -> str:
    """Return the versions of the measured software."""
    others = ", ".join(f"{name} {version(name)}" for name in ("aiohttp", "uvloop"))
    ours = f"raftkv {_commit(ROOT)} on CPython {platform.python_version()} with {others}"
    if baseline is not None:
        return f"{ours}; baseline {_commit(baseline)}."
    return f"{ours}; etcd {_output(find_etcd(), '--version').split()[2]}."


def _commit(checkout: Path) -> str:
    return _output("git", "-C", str(checkout), "describe", "--always", "--dirty") or f"in {checkout}"


def _output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def environment(checkout: Path) -> dict[str, str]:
    """Return this process's environment without settings of either system."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTKV_", "ETCD_"))}
    return {**kept, "PYTHONPATH": str(checkout)}
