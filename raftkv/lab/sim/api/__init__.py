"""The workloads ``api`` and ``sessions``, which are checked against a reference model of etcd's semantics."""
