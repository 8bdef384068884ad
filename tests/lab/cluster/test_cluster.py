"""The local cluster owns only what it started, and loses no data that it has no record of."""

import asyncio
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from raftkv.errors import RaftKvError
from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.lab.cluster.errors import ClusterRunning, DataLost, NotHealthy, NotOurs, WrongArguments
from raftkv.lab.cluster.layout import MARKER, load
from raftkv.platform import files
from raftkv.server.datadir.layout import DataDir
from tests.cli.cluster.logs import write_log
from tests.programs import require

pytestmark = pytest.mark.slow


def test_clean_refuses_while_an_unrecorded_member_is_running(tmp_path: Path) -> None:
    cluster = LocalCluster.open_or_create(tmp_path / "cluster", 1, free_ports(2))
    cluster.up()
    (member,) = cluster.layout.members
    record = cluster.layout.process_file(member)
    text = record.read_text(encoding="utf-8")
    record.unlink()
    try:
        with pytest.raises(ClusterRunning):
            cluster.clean()
        assert cluster.layout.data(member).exists()
    finally:
        record.write_text(text, encoding="utf-8")
        cluster.down()
    cluster.clean()
    assert not cluster.layout.root.exists()


def test_link_to_an_unmounted_disk_is_left_alone(tmp_path: Path) -> None:
    root = tmp_path / "cluster"
    root.symlink_to(tmp_path / "disk" / "raftkv")
    with pytest.raises(NotOurs, match="is its disk mounted"):
        LocalCluster.open_or_create(root, 1, free_ports(2))
    assert root.is_symlink()


@pytest.fixture
def cluster(tmp_path: Path):
    cluster = LocalCluster.open_or_create(tmp_path / "cluster", 1, free_ports(2), chaos=True)
    yield cluster
    if cluster.layout.root.exists():
        cluster.down()


def test_a_copy_of_the_directory_leaves_the_original_alone(cluster: LocalCluster, tmp_path: Path) -> None:
    cluster.up()
    copy = LocalCluster.open(shutil.copytree(cluster.layout.root, tmp_path / "copy"))
    assert copy.down() == []
    with pytest.raises(NotHealthy, match="must be running"):
        copy.add(free_ports(2))
    assert cluster.down() == ["n1"]


@pytest.mark.parametrize("start", [LocalCluster.up, lambda cluster: cluster.restart("n2")])
def test_lost_data_is_noticed_by_a_command_that_began_before_the_first_start(tmp_path: Path, start) -> None:
    first = LocalCluster.open_or_create(tmp_path / "cluster", 2, free_ports(4))
    second = LocalCluster.open(first.layout.root)
    try:
        first.up()
        first.down()
        shutil.rmtree(first.layout.data(first.layout.member("n2")))
        with pytest.raises(DataLost, match="the data of n2 is missing"):
            start(second)
    finally:
        first.down()


def test_what_an_old_marker_lacks_is_saved_before_a_start_creates_a_log(tmp_path: Path) -> None:
    cluster = LocalCluster.open_or_create(tmp_path / "cluster", 2, free_ports(4))
    root = cluster.layout.root
    content = json.loads((root / MARKER).read_bytes())
    del content["have_run"]
    (root / MARKER).write_text(json.dumps(content))
    (root / "n1").mkdir()
    (root / "n1" / "answered").touch()
    try:
        LocalCluster.open(root).up()
    finally:
        cluster.down()
    assert load(root).have_run == {"n1", "n2"}
    assert cluster.clean() == []


def test_a_copy_of_a_temporary_cluster_is_kept_and_leaves_the_link_alone(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    link = tmp_path / "link"
    original = LocalCluster.open_or_create(link, 1, free_ports(2), temporary=True)
    try:
        copy = LocalCluster.open(shutil.copytree(link, tmp_path / "raftkv-copy"))
        copy.down()
        assert copy.layout.root.is_dir()
        copy.clean()
        assert link.is_symlink()
    finally:
        original.down()
    assert not link.is_symlink() and not original.layout.root.exists()


def test_git_ignores_a_new_default_directory_and_clean_leaves_nothing(tmp_path: Path) -> None:
    subprocess.run([require("git"), "init", "--quiet"], cwd=tmp_path, check=True)
    (tmp_path / "mine.py").touch()
    cluster = LocalCluster.open_or_create(tmp_path / ".raftkv", 1, free_ports(2))
    untracked = subprocess.check_output(["git", "ls-files", "--others", "--exclude-standard"], cwd=tmp_path)
    assert untracked.split() == [b"mine.py"]
    assert cluster.clean() == [] and not cluster.layout.root.exists()


@pytest.mark.parametrize(("name", "exists"), [(".raftkv", True), ("cluster", False)])
def test_no_other_directory_gets_a_gitignore(tmp_path: Path, name: str, exists: bool) -> None:
    if exists:
        (tmp_path / name).mkdir()
    LocalCluster.open_or_create(tmp_path / name, 1, free_ports(2))
    assert not (tmp_path / name / ".gitignore").exists()


def test_a_users_gitignore_survives_clean_and_a_new_cluster(tmp_path: Path) -> None:
    cluster = LocalCluster.open_or_create(tmp_path / ".raftkv", 1, free_ports(2))
    file = cluster.layout.root / ".gitignore"
    edited = file.read_bytes() + b"!caf\xe9.txt\n"
    file.write_bytes(edited)
    assert cluster.clean() == [file]
    LocalCluster.open_or_create(cluster.layout.root, 1, free_ports(2))
    assert file.read_bytes() == edited


@pytest.mark.parametrize("name", [".DS_Store", "Thumbs.db", "desktop.ini", "._n1"])
def test_a_file_of_the_desktop_does_not_block_a_new_cluster(cluster: LocalCluster, name: str) -> None:
    root = cluster.layout.root
    (root / name).touch()
    assert [path.name for path in cluster.clean()] == (["._n1"] if name == "._n1" else [])
    root.mkdir(exist_ok=True)
    (root / name).touch()
    assert LocalCluster.open_or_create(root, 1, free_ports(2)).layout.token != cluster.layout.token


def test_a_token_that_others_could_read_is_replaced(cluster: LocalCluster) -> None:
    token = cluster.layout.token_file
    token.write_text("known to others")
    token.chmod(0o777)
    cluster.up()
    assert token.read_text() != "known to others"
    assert files.is_private(token.stat())


def test_faults_work_on_a_disk_without_modes(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    open_file, said = files.open_file, []

    def without_modes(path, *options):
        descriptor = open_file(path, *options)
        Path(path).chmod(0o777)
        return descriptor

    monkeypatch.setattr(files, "open_file", without_modes)
    cluster = LocalCluster.open(cluster.layout.root, said.append)
    cluster.up()
    assert "cannot keep" in said[0]
    cluster.faults().heal()


def test_a_full_cluster_starts_so_that_its_alarm_can_be_cleared(cluster: LocalCluster) -> None:
    cluster.up()
    assert cluster.restart("n1", flags={"quota-backend-bytes": "1"})
    client = cluster.clients.of(cluster.layout.members)
    with pytest.raises(RaftKvError, match="database space exceeded"):
        client.post_json("/v3/kv/put", {"key": "aw==", "value": "dg=="})
    assert cluster.restart("n1")
    cluster.down()
    assert cluster.up() == ["n1"]
    assert [alarm for _, alarm in client.alarms()] == ["NOSPACE"]


def test_no_cluster_is_forced_beside_a_majority_that_has_its_data(tmp_path: Path) -> None:
    cluster = LocalCluster.open_or_create(tmp_path, 3, free_ports(6))
    for member in cluster.layout.members:
        asyncio.run(write_log(DataDir(str(cluster.layout.data(member))), [1]))
    with pytest.raises(WrongArguments, match="n2, n3 still have their data"):
        cluster.restart("n1", flags={"force-new-cluster": "true"})
    assert not cluster.layout.log(cluster.layout.member("n1")).exists()
