"""A cluster of real processes behind its proxies."""

import socket
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import pytest

from raftkv.lab.chaos.cluster import Cluster
from raftkv.lab.cluster.programs import raftkv_program


async def test_clients_get_in_as_soon_as_it_is_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also where a node has a leader before its proxy has found that it listens."""
    monkeypatch.setattr("raftkv.lab.chaos.proxy.proxy.PROBE_SECONDS", 3.0)
    cluster = Cluster(raftkv_program(orders=False), 1, tmp_path, Random(1))
    await cluster.start()
    try:
        url = urlsplit(cluster.client_url("n1"))
        with socket.socket() as client:
            assert client.connect_ex((url.hostname, url.port)) == 0
    finally:
        await cluster.stop()
