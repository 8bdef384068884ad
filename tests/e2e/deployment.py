"""Runs the manual's deployment on local hosts."""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from raftkv.lab.cluster import free_ports
from tests.cli.command import ROOT, SECONDS, environment
from tests.e2e.members import Place

DEPLOYMENT, MONITORING = ROOT / "docs" / "deployment", ROOT / "docs" / "monitoring"

INSTALLED = "/opt/raftkv/bin/raftkv"
"""The path of the command in the units."""

SIZE = 3

Settings = dict[str, str]


def own_settings(number: int) -> Settings:
    """Return one host's settings. Five lines differ between hosts, by name and address."""
    own, common = (DEPLOYMENT / "raftkv.env").read_text(encoding="utf-8").split("\n# All others")
    assert len(parse(own)) == 5
    return parse(own.replace("=n1", f"=n{number}").replace("10.0.0.1", f"10.0.0.{number}")) | parse(common)


def parse(text: str) -> Settings:
    lines = (line.partition("=") for line in text.splitlines() if re.match(r"[A-Z]", line))
    return {name: value for name, _, value in lines}


class Hosts:
    """Maps the hosts' addresses and paths to local ones."""

    def __init__(self, directory: Path) -> None:
        self.folder = directory
        self._ports: dict[tuple[int, str], int] = {}
        self._free = iter(free_ports(3 * SIZE))

    def here(self, text: str, number: int) -> str:
        """Rewrite one host's setting or command for this machine."""

        def url(found: re.Match[str]) -> str:
            host = number if found[1] == "127.0.0.1" else int(found[1].rpartition(".")[2])
            place = host, f"{found[1] == '127.0.0.1'}:{found[2]}"
            if place not in self._ports:
                self._ports[place] = next(self._free)
            return f"http://127.0.0.1:{self._ports[place]}"

        text = re.sub(r"http://([\d.]+):(\d+)", url, text)
        return text.replace("/var/lib", str(self.folder / f"host{number}"))

    def settings(self, number: int) -> Settings:
        return {name: self.here(value, number) for name, value in own_settings(number).items()}

    def place(self, number: int) -> Place:
        told = self.settings(number)
        urls = told["RAFTKV_ADVERTISE_CLIENT_URLS"], told["RAFTKV_LISTEN_PEER_URLS"]
        return Place(told["RAFTKV_NAME"], *urls, Path(told["RAFTKV_DATA_DIR"]))


def command_of(unit: str, hosts: Hosts, number: int) -> list[str]:
    """Return a unit's ExecStart, expanded as systemd does, but running this checkout."""
    text = (DEPLOYMENT / unit).read_text(encoding="utf-8")
    (line,) = re.findall(r"^ExecStart=(.*)$", text, re.M)
    line = re.sub("%(.)", lambda found: {"S": "/var/lib", "%": "%"}[found[1]], line).replace("$$", "$")
    line = line.replace(INSTALLED, f"{sys.executable} -m raftkv")
    return shlex.split(hosts.here(line, number))


@contextmanager
def started(command: list[str], settings: Mapping[str, str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("ab") as output:
        process = subprocess.Popen(
            command, env=environment(**settings), stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    with process:
        try:
            yield process
            process.terminate()
            process.wait(SECONDS)
        finally:
            process.kill()
