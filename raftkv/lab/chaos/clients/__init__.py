"""The clients of a run: ``workers`` for systems with etcd's API, and ``keyed`` for all others."""
