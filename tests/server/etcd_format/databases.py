"""Helpers that write and read etcd databases in memory."""

from io import BytesIO

from raftkv.server.etcd_format.bolt import BoltReader, BoltWriter
from raftkv.server.etcd_format.reader import EtcdReader
from raftkv.server.etcd_format.writer import EtcdView
from raftkv.server.state.mvcc.slicing import batches


def database(buckets, leaf_pairs=32):
    """Return a bbolt database. ``buckets`` maps each name to a dict of keys and values."""
    writer = BoltWriter()
    for name, pairs in buckets.items():
        for leaf in batches(sorted(pairs.items()), leaf_pairs):
            writer.add_leaf(leaf)
        writer.end_bucket(name)
    start = writer.finish()
    return start + writer.take()[len(start) :]


def bolt_reader(data):
    return BoltReader(BytesIO(data), len(data), "backup")


def etcd_reader(data):
    return EtcdReader(bolt_reader(data), "backup")


def exported(machine, between_steps=lambda: None):
    """Return the state of a machine as an etcd database."""
    file, view = BytesIO(), EtcdView(machine)
    for offset, data in view.writes():
        file.seek(offset)
        file.write(data)
        between_steps()
    view.close()
    return file.getvalue()
