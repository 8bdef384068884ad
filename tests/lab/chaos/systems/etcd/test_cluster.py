"""A cluster of real processes behind its proxies."""

import socket
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import pytest

from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.cluster.launcher import raftkv_program

pytestmark = pytest.mark.slow


async def test_clients_can_connect_as_soon_as_the_cluster_has_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This holds even if a node has a leader before its proxy has noticed that it listens."""
    monkeypatch.setattr("raftkv.lab.proxy.proxy.RECONNECT_SECONDS", 3.0)
    cluster = Cluster(raftkv_program(), 1, tmp_path, Random(1))
    await cluster.setup()
    try:
        url = urlsplit(cluster.client_url("n1"))
        with socket.socket() as client:
            assert client.connect_ex((url.hostname, url.port)) == 0
    finally:
        await cluster.teardown()
