"""Durable storage: the write-ahead log (WAL) and snapshot files, over a ``Disk`` interface.

Start with ``wal``. ``records`` and ``snapshot_format`` define the bytes, and ``recovery`` reads them back.
"""
