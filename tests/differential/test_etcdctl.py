"""etcdctl has the same output, errors and exit codes against three members of etcd and of raftkv."""

import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from signal import SIGINT

import pytest

from raftkv.lab.cluster.processes import wait_until
from raftkv.schema.kv import RangeRequest
from raftkv.server.backup import load_backup
from tests.checkout import ROOT
from tests.cli.command import environment
from tests.cli.sessions import lines_of
from tests.differential.cases.etcdctl import DIFFERENT, LONG, NEWER, SESSIONS
from tests.differential.etcdctl import PINNED, SECONDS, ComparedCluster, Run, Seen, begin, installed
from tests.differential.reference import ETCD
from tests.differential.report import TALLY
from tests.e2e.members import RAFTKV, post, put, text

pytestmark = pytest.mark.e2e

CLIENTS: dict[str, Callable[[], Path]] = {"3.5.1": lambda: PINNED, "3.4": installed}


LEFT_OUT = [(name, "3.4") for name in ("get", "formats of leases", "usage")]
"""Sessions that would add little if they also ran with the older client."""

OLDER_BY_DEFAULT = ("formats", "watch")
"""The other sessions are repeated with the older client only under ``--long``."""


def session_case(name: str, version: str) -> object:
    is_repeat = version == "3.4" and name not in OLDER_BY_DEFAULT
    return pytest.param(name, version, marks=[pytest.mark.long] if is_repeat else [])


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[ComparedCluster]]:
    """A cluster of a real etcd and one of raftkv."""
    directory = tmp_path_factory.mktemp("etcdctl")
    with ExitStack() as stack:
        both = [
            ComparedCluster(program, directory / name)
            for name, program in (("etcd", ETCD), ("raftkv", RAFTKV))
        ]
        for cluster in both:
            stack.enter_context(cluster.running())
        yield both


@pytest.mark.parametrize(
    ("name", "version"),
    [
        session_case(name, version)
        for name in SESSIONS
        for version in CLIENTS
        if (name, version) not in LEFT_OUT
    ],
)
def test_session_matches_etcd(name: str, version: str, clusters: list[ComparedCluster]) -> None:
    check_alike(lines_of(SESSIONS[name]), version, clusters)


@pytest.mark.long
@pytest.mark.parametrize("name", LONG)
def test_long_session_matches_etcd(name: str, clusters: list[ComparedCluster]) -> None:
    check_alike(lines_of(LONG[name]), "3.5.1", clusters)


def check_alike(lines: list[str], version: str, clusters: list[ComparedCluster]) -> None:
    TALLY.cases += 1
    lines = [line for line in lines if version != "3.4" or not line.startswith(NEWER)]
    base, etcdctl = begin(clusters), CLIENTS[version]()

    def run(cluster: ComparedCluster) -> list[Seen]:
        with Run(etcdctl, cluster, base) as one:
            return [one.take(line) for line in lines]

    with ThreadPoolExecutor(len(clusters)) as both:
        seen = both.map(run, clusters)
    found = {line: told for line, *told in zip(lines, *seen, strict=True) if told[0] != told[1]}
    wanted = DIFFERENT.keys() & {*lines}
    assert found.keys() == wanted, "\n".join(
        f"{line}\n  etcd   {told}\n  raftkv {found[line][1]}" for line, (told, _) in found.items()
    )
    TALLY.same += 1
    TALLY.known += bool(wanted)


def mirrored(etcdctl: Path, source: ComparedCluster, destination: ComparedCluster) -> tuple[int, bytes]:
    """Mirror a prefix while it changes; return the exit code and output of make-mirror."""
    begin([source, destination])
    for number in range(3):
        put(source.places[0], b"a/%d" % number, b"old")
    command = [str(etcdctl), "--endpoints", source.places[0].client_url, "make-mirror", "--prefix=a/"]
    command += ["--dest-prefix=b/", destination.places[0].client_url]
    with subprocess.Popen(command, env=environment(), stdout=subprocess.PIPE) as process:
        try:
            old = {text(b"b/%d" % number): text(b"old") for number in range(3)}
            assert wait_until(lambda: destination.pairs_from(b"b/") == old, SECONDS)
            put(source.places[0], b"a/3", b"new")
            post(source.places[0], "/v3/kv/deleterange", {"key": text(b"a/0"), "range_end": text(b"a/2")})
            new = {text(b"b/2"): text(b"old"), text(b"b/3"): text(b"new")}
            assert wait_until(lambda: destination.pairs_from(b"b/") == new, SECONDS)
            process.send_signal(SIGINT)
            output, _ = process.communicate()
        finally:
            process.kill()
    return process.returncode, output


@pytest.mark.parametrize("version", CLIENTS)
def test_make_mirror_works_in_both_directions(version: str, clusters: list[ComparedCluster]) -> None:
    etcd, raftkv = clusters
    wanted = mirrored(CLIENTS[version](), etcd, etcd)
    assert mirrored(CLIENTS[version](), etcd, raftkv) == wanted
    assert mirrored(CLIENTS[version](), raftkv, etcd) == wanted


def test_snapshot_saved_by_etcdctl_is_a_valid_backup(clusters: list[ComparedCluster], tmp_path: Path) -> None:
    member = clusters[1].places[0]
    put(member, b"saved", b"1")
    command = [str(PINNED), "--endpoints", member.client_url, "snapshot", "save", str(tmp_path / "backup")]
    subprocess.run(command, env=environment(), check=True, capture_output=True, timeout=SECONDS)
    store = load_backup(tmp_path / "backup").store
    assert store.range(RangeRequest(b"saved")).kvs[0].value == b"1"


def test_the_manual_gives_the_only_command_that_differs() -> None:
    [command] = {" ".join(line.split()[:2]) for line in DIFFERENT}
    assert f"only `{command}` differs" in (ROOT / "docs/reference/compatibility.md").read_text("utf-8")
