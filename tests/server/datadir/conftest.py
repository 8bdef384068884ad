import pytest

from raftkv.server.storage.wal import Wal


@pytest.fixture(autouse=True)
def small_segments(monkeypatch):
    """Use WAL segments of 64 KiB instead of 64 MiB, so that directories are quick to copy and compare."""
    for method in (Wal.create, Wal.open):
        monkeypatch.setitem(method.__kwdefaults__, "segment_bytes", 64 << 10)
    monkeypatch.setattr("raftkv.server.hooks.SEGMENT_BYTES", 64 << 10)
