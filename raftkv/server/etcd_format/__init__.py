"""etcd's backup format: a bbolt database with etcd's buckets. See ``docs/replace-etcd.md``."""

SECTOR_BYTES = 512
"""A backup is padded to a multiple of this. etcdctl detects the trailing checksum from the file size."""
