"""etcd's backup format: a bbolt database with etcd's buckets. ``docs/migrate.md`` says what it is for."""
