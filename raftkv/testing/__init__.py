"""Clusters for your own tests: real member processes that a test can kill, pause and partition.

``LocalCluster`` is for asyncio, and ``BlockingCluster`` for all other code. The pytest fixtures of
``raftkv.testing.plugin`` are available wherever raftkv is installed.
"""

lazy from raftkv.testing.cluster import BlockingCluster, LocalCluster
lazy from raftkv.testing.proxy import ClientProxy

__all__ = ["BlockingCluster", "ClientProxy", "LocalCluster"]
