"""Runs the commands of docs/deployment/disaster-recovery.md on three hosts that are directories here.

Only ``systemctl`` and ``runuser`` are imitated. All other commands run in a shell as the page has them. The
user raftkv is ``nobody`` here, if the tests run as root and that user can run this checkout. Otherwise it is
the current user.
"""

import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import SECONDS, environment
from tests.e2e.deployment import DEPLOYMENT, INSTALLED, Hosts, command_of, parse, started
from tests.e2e.members import post, put, revision_of, text, wait_healthy

pytestmark = pytest.mark.e2e

NUMBERS = (1, 2, 3)
NOBODY = 65534
RAFTKV = f"{sys.executable} -m raftkv"
SHELL_FUNCTIONS = f'raftkv() {{ {RAFTKV} "$@"; }}; '
REASONS_TO_REPEAT = ("unhealthy cluster", "in sync with leader")
PAGE = (DEPLOYMENT / "disaster-recovery.md").read_text(encoding="utf-8")
COMMANDS = {
    section.partition("\n")[0]: re.findall(r"^(n\d|all)# (.+)$", section, re.M)
    for section in PAGE.split("\n## ")[1:]
}


@cache
def service_user():
    """Return the members' user ID and group ID, and the words that run a command with them."""
    if os.geteuid() == 0 and shutil.which("setpriv"):
        switch = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
        trial = [*switch, "/bin/sh", "-c", f"{RAFTKV} --help"]
        if subprocess.run(trial, env=environment(), capture_output=True, check=False).returncode == 0:
            return NOBODY, NOBODY, switch
    return os.geteuid(), os.getegid(), []


class Site:
    """Three hosts, each with its settings file, restore script and service."""

    def __init__(self, directory):
        self.hosts = Hosts(directory)
        self.places = {number: self.hosts.place(number) for number in NUMBERS}
        self.services = {number: ExitStack() for number in NUMBERS}
        self.processes = {}
        self.uid, self.gid, self.as_service_user = service_user()
        for number in NUMBERS:
            (self.home(number) / "root").mkdir(mode=0o700, parents=True)
            lines = (f"{name}={value}\n" for name, value in self.hosts.settings(number).items())
            (self.home(number) / "raftkv.env").write_text("".join(lines))
            script = (DEPLOYMENT / "restore.sh").read_text().replace(INSTALLED, RAFTKV)
            (self.home(number) / "root/restore.sh").write_text(self.localize(script, number))

    def home(self, number):
        return self.hosts.folder / f"host{number}"

    def localize(self, command, number):
        command = command.replace("-o raftkv -g raftkv", f"-o {self.uid} -g {self.gid}")
        command = command.replace("runuser -u raftkv --", " ".join(self.as_service_user))
        return self.hosts.here(command, number).replace("/etc/raftkv", str(self.home(number)))

    def start(self, number):
        settings = parse((self.home(number) / "raftkv.env").read_text())
        command = command_of("raftkv.service", self.hosts, number)
        state_directory = self.places[number].folder.parent
        state_directory.mkdir(mode=0o700, exist_ok=True)
        os.chown(state_directory, self.uid, self.gid)
        service = started([*self.as_service_user, *command], settings, self.home(number) / "journal")
        self.processes[number] = self.services[number].enter_context(service)

    def lose(self, number):
        self.processes[number].kill()
        self.services[number].close()
        shutil.rmtree(self.places[number].folder.parent)

    def shell(self, number, command):
        """Run a command; repeat it while it fails for one of the reasons that the page gives for that."""
        results = []

        def attempt():
            results.append(
                subprocess.run(
                    ["/bin/sh", "-c", SHELL_FUNCTIONS + self.localize(command, number)],
                    cwd=self.home(number) / "root",
                    env=environment(RAFTKV_ENDPOINTS=self.places[number].client_url),
                    capture_output=True,
                    text=True,
                    timeout=SECONDS,
                    check=False,
                )
            )
            return not any(reason in results[-1].stderr for reason in REASONS_TO_REPEAT)

        wait_until(attempt, SECONDS)
        assert results[-1].returncode == 0, f"{command}\n{results[-1].stderr}"

    def follow(self, section):
        starting = []
        steps = [
            (number, command)
            for prompt, command in COMMANDS[section]
            for number in NUMBERS
            if prompt in ("all", f"n{number}")
        ]
        for host, command in steps:
            if command == "systemctl start raftkv":
                self.start(host)
                starting.append(self.places[host])
                continue
            wait_healthy(*starting)
            starting.clear()
            if command == "systemctl stop raftkv":
                self.services[host].close()
            else:
                self.shell(host, command)
        wait_healthy(*self.places.values())

    def check_recovered(self):
        """All three are members of one cluster that has the old key and takes writes."""
        assert put(self.places[3], b"after", b"v").status == 200
        for place in self.places.values():
            found = post(place, "/v3/kv/range", {"key": text(b"a"), "range_end": text(b"z")})
            assert [pair["key"] for pair in found.body["kvs"]] == [text(b"after"), text(b"before")]
            assert len(post(place, "/v3/cluster/member/list", {}).body["members"]) == 3


@pytest.fixture
def site():
    with TemporaryDirectory() as directory, ExitStack() as stack:  # no other user can enter ``tmp_path``
        Path(directory).chmod(0o755)
        site = Site(Path(directory))
        for number in NUMBERS:
            stack.callback(site.services[number].close)
            site.start(number)
        wait_healthy(*site.places.values())
        assert put(site.places[1], b"before", b"v").status == 200

        def all_have_published():
            members = post(site.places[1], "/v3/cluster/member/list", {}).body["members"]
            return all(member.get("name") for member in members)

        assert wait_until(all_have_published, SECONDS)
        yield site


def test_every_command_on_the_page_is_in_a_tested_section():
    with_commands = [title for title, commands in COMMANDS.items() if commands]
    assert with_commands == ["Replace a member", "The quorum is lost", "Everything is lost"]
    lines = "".join(re.findall(r"^```text\n(.*?)^```$", PAGE, re.M | re.S)).splitlines()
    assert len(lines) == sum(map(len, COMMANDS.values()))


def test_a_member_is_lost(site):
    site.processes[3].kill()
    wait_healthy(site.places[1])
    site.follow("Replace a member")
    site.check_recovered()


def test_the_quorum_is_lost(site):
    site.lose(2)
    site.lose(3)
    site.processes[1].kill()
    site.follow("The quorum is lost")
    site.check_recovered()
    site.shell(1, "raftkv snapshot restore /var/lib/raftkv/survivor.snap | grep 'restored 1 keys'")


def test_everything_is_lost(site):
    site.shell(1, "raftkv snapshot save backup.snap")
    site.shell(1, "cp backup.snap ../../host2/root && cp backup.snap ../../host3/root")
    for number in NUMBERS:
        site.lose(number)
    site.follow("Everything is lost")
    site.check_recovered()
    assert revision_of(put(site.places[1], b"later", b"v")) > 1_000_000_000
