"""A cluster of real processes that a test starts and kills individually."""

import os
import sys
import time
from collections.abc import Iterable
from pathlib import Path

from raftkv.lab.cluster import launcher
from raftkv.lab.cluster.launcher import MemberChild, MemberConfig

HOST = "127.0.0.1"
START_SECONDS = 60.0
MIB = 1 << 20


class Member:
    """One member's directory, ports and process."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.folder = directory
        self.config = MemberConfig.on_free_ports(name, self.data)
        self.url = self.config.client_url
        self.peer_url = self.config.peer_url
        self.process: MemberChild | None = None

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def log(self) -> Path:
        return self.folder / "log"

    @property
    def runs(self) -> bool:
        return self.process is not None and self.process.is_running

    def log_tail(self) -> str:
        return launcher.log_excerpt(self.log)


class Processes:
    """A cluster of ``tests.e2e.member`` processes, with the given WAL segment and tail sizes."""

    def __init__(
        self, directory: Path, flags: Iterable[str], segment_bytes: int, tail_entries: int, size: int = 3
    ) -> None:
        self.folder = directory
        self.members = [Member(f"n{n + 1}", directory / f"n{n + 1}") for n in range(size)]
        self._flags = [*flags, "--log-format", "json"]
        self._small = (str(segment_bytes), str(tail_entries))

    def start(self, member: Member) -> None:
        """Start a member, without waiting until it is ready."""
        assert not member.runs
        member.folder.mkdir(parents=True, exist_ok=True)
        member.process = MemberChild(
            member.name, self.command(member), member.log, environment(), cwd=self.folder
        )

    def command(self, member: Member) -> list[str]:
        return [
            *(sys.executable, "-m", "tests.e2e.member", *self._small, "serve"),
            *member.config.flags(other.config for other in self.members),
            *self._flags,
        ]

    def kill(self, members: Iterable[Member]) -> None:
        """Send SIGKILL to these members together; fail if one has already exited."""
        chosen = list(members)
        for member in chosen:
            self.check_runs(member)
            assert member.process is not None
            member.process.kill()
        for member in chosen:
            assert member.process is not None
            member.process.wait()

    def check_runs(self, member: Member) -> None:
        """Raise AssertionError if the process has exited."""
        assert member.process is not None
        assert member.runs, f"exited unexpectedly with {member.process.poll()}; {member.log_tail()}"

    def end(self) -> None:
        """Kill all running members."""
        for member in self.members:
            if member.process is not None:
                member.process.crash()


def environment() -> dict[str, str]:
    return launcher.environment(os.environ)


def now() -> float:
    return time.monotonic()
