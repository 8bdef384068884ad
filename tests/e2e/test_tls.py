"""TLS with real processes: etcdctl, the raftkv command, and a cluster with certificates everywhere."""

import re
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftkv.client import Refused, SyncClient, Tls
from raftkv.errors import RaftKvError
from raftkv.lab.cluster import certs as lab
from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import ROOT, SECONDS, Command
from tests.e2e.members import ETCD, RAFTKV, Place, running

pytestmark = pytest.mark.e2e

ETCDCTL = str(Path(ETCD[0]).with_name("etcdctl"))


@pytest.fixture(scope="module")
def certs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the output of ``raftkv certs``."""
    directory = tmp_path_factory.mktemp("certs")
    lab.make(directory, [], ["root", "alice"], 1)
    return directory


def tls_flags(certs: Path) -> dict[str, str]:
    """Return the settings of docs/deployment/tls.md, pointing to the test's certificates."""
    page = (ROOT / "docs" / "deployment" / "tls.md").read_text(encoding="utf-8")
    found = re.findall(r"^RAFTKV_(\w+)=/etc/raftkv/certs/(.+)$", page, re.M)
    assert len(found) == 6
    return {name.lower(): f"{certs}/{file}" for name, file in found}


def at_https(directory: Path, name: str) -> Place:
    place = Place.free(directory, name)
    return place._replace(
        client_url=place.client_url.replace("http:", "https:"),
        peer_url=place.peer_url.replace("http:", "https:"),
    )


def etcdctl(certs: Path, name: str, place: Place, *words: str) -> str:
    """Run etcdctl with a user's certificate; return its output, or the last line of its error."""
    shown = (
        "--cacert",
        f"{certs}/ca.pem",
        "--cert",
        f"{certs}/{name}.pem",
        "--key",
        f"{certs}/{name}-key.pem",
    )
    command = [ETCDCTL, "--endpoints", place.client_url, *shown, *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=SECONDS)
    return done.stdout if done.returncode == 0 else done.stderr.splitlines()[-1]


def client_of(certs: Path, *places: Place) -> SyncClient:
    shown = Tls(f"{certs}/ca.pem", f"{certs}/root.pem", f"{certs}/root-key.pem")
    return SyncClient([place.client_url for place in places], tls=shown)


def wait_healthy(certs: Path, *places: Place) -> None:
    def is_healthy(place: Place) -> bool:
        try:
            return client_of(certs, place).health()[0]
        except RaftKvError:
            return False

    for place in places:
        assert wait_until(lambda place=place: is_healthy(place), SECONDS), place  # type: ignore[misc]


@pytest.mark.parametrize(
    "program", [RAFTKV, pytest.param(ETCD, marks=pytest.mark.long)], ids=["raftkv", "etcd"]
)
def test_client_certificate_determines_the_user(program: Sequence[str], tmp_path: Path, certs: Path) -> None:
    """Both systems get the same files and flags."""
    place = at_https(tmp_path, "n1")
    words = (*program, "--client-cert-auth", "--peer-client-cert-auth")
    with running(words, place, [place], **tls_flags(certs)):
        wait_healthy(certs, place)
        for line in (
            "put a 1",
            "user add root --no-password",
            "user grant-role root root",
            "user add alice --no-password",
            "role add a",
            "role grant-permission a readwrite a",
            "user grant-role alice a",
            "auth enable",
        ):
            assert "rror" not in etcdctl(certs, "root", place, *line.split()), line
        assert etcdctl(certs, "alice", place, "put", "a", "2") == "OK\n"
        assert "permission denied" in etcdctl(certs, "alice", place, "put", "b", "2")
        assert etcdctl(certs, "root", place, "put", "b", "2") == "OK\n"
        assert place.client_url in etcdctl(certs, "root", place, "member", "list")


def adds(client: SyncClient, place: Place) -> bool:
    """Add a member; return False if the others have not been connected for long enough."""
    try:
        client.write("/v3/cluster/member/add", {"peerURLs": [place.peer_url]})
    except Refused as error:
        assert "unhealthy cluster" in str(error)
        return False
    return True


def check_command(command: Command, place: Place, certs: Path) -> None:
    """Check that the command works with a client certificate, and explains the error without one."""
    trusted = {"RAFTKV_ENDPOINTS": place.client_url, "RAFTKV_CACERT": f"{certs}/ca.pem"}
    done = command("put", "k", "v", **trusted)
    assert (done.returncode, "it requires a client certificate: use --cert and --key" in done.stderr) == (
        6,
        True,
    )
    shown = ("--cert", f"{certs}/alice.pem", "--key", f"{certs}/alice-key.pem")
    assert command(*shown, "put", "k", "v", **trusted).stdout == "OK\n"
    assert command("get", "k", *shown, **trusted).stdout == "k\nv\n"


def test_tls_cluster_survives_a_crash_a_renewal_and_a_join(tmp_path: Path, certs: Path) -> None:
    """The member that joins has to fetch a snapshot over TLS."""
    flags = {"snapshot_count": "20", **tls_flags(certs)}
    places = [at_https(tmp_path, f"n{number}") for number in (1, 2, 3)]
    client = client_of(certs, *places)
    with ExitStack() as stack:
        first, *_ = (stack.enter_context(running(RAFTKV, place, places, **flags)) for place in places)
        wait_healthy(certs, *places)
        for number in range(30):
            client.put(b"k%d" % number, b"v")
        check_command(Command(tmp_path), places[0], certs)
        first.kill()
        first.wait(SECONDS)
        wait_healthy(certs, *places[1:])
        client_of(certs, *places[1:]).put(b"k", b"without n1")
        assert lab.make(certs, [], [], 1, renews=True)
        stack.enter_context(running(RAFTKV, places[0], places, **flags))
        wait_healthy(certs, *places)
        new = at_https(tmp_path, "n4")
        assert wait_until(lambda: adds(client, new), SECONDS)
        stack.enter_context(running(RAFTKV, new, [*places, new], initial_cluster_state="existing", **flags))
        wait_healthy(certs, new)
        assert client_of(certs, new).get(b"k") == b"without n1"
        assert client_of(certs, new).get(b"k29") == b"v"
        assert "installed the snapshot" in new.folder.with_suffix(".log").read_text()
    assert "reloaded certificates" in places[1].folder.with_suffix(".log").read_text()
