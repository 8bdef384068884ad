"""The local cluster does not lose data that it has no record of, or cannot find."""

from pathlib import Path

import pytest

from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.lab.cluster.errors import ClusterRunning, NotOurs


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
