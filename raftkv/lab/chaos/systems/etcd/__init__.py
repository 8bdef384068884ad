"""Systems with etcd's API: raftkv, etcd, and a cluster that is already running."""
