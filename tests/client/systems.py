"""The systems that the client is tested against: a single etcd member, and three raftkv members."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.lab.cluster.launcher import MemberChild, MemberConfig, bundled_etcd, find_etcd, is_healthy

START_SECONDS = 60.0


@contextmanager
def etcd(directory: Path, *flags: str) -> Iterator[list[str]]:
    """Run a single etcd member and yield its client URLs."""
    config = MemberConfig.on_free_ports("default", directory / "data")
    command = [bundled_etcd() or find_etcd(), *config.flags([config])]
    member = MemberChild(
        "etcd", [*command, "--unsafe-no-fsync", "--log-level", "error", *flags], directory / "log"
    )
    try:
        member.wait_ready(lambda: is_healthy(config.client_url), START_SECONDS)
        yield [config.client_url]
    finally:
        member.crash()  # after SIGTERM, etcd waits a long time for open streams


@contextmanager
def raftkv(directory: Path, *flags: str) -> Iterator[list[str]]:
    """Run three raftkv members and yield their client URLs."""
    cluster = LocalCluster.open_or_create(directory / "cluster", 3, free_ports(6), flags)
    cluster.up()
    try:
        yield [member.client_url for member in cluster.layout.members]
    finally:
        cluster.down()


SYSTEMS = {"etcd": etcd, "raftkv": raftkv}
