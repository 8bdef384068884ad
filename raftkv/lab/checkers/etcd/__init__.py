"""Checkers for etcd's watches, leases, locks and elections."""
