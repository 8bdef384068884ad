"""Clusters for your own tests: real member processes that a test can kill, pause and partition.

``LocalCluster`` is an asynchronous context manager. The pytest fixture ``raftkv_cluster``, from
``raftkv.testing.plugin``, is available wherever raftkv is installed.
"""

from raftkv.testing.cluster import LocalCluster

__all__ = ["LocalCluster"]
