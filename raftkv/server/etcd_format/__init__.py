"""etcd's backup format: a bbolt database with etcd's buckets. See ``docs/replace-etcd.md``."""
