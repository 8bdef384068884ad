"""Clusters for your own tests: real member processes that a test can kill, pause and partition.

``LocalCluster`` is for asyncio, and ``BlockingCluster`` for all other code. The pytest fixtures of
``raftkv.testing.plugin`` are available wherever raftkv is installed.
"""

from typing import TYPE_CHECKING

from raftkv.lazy import importing

if TYPE_CHECKING:
    from raftkv.testing.cluster import BlockingCluster, LocalCluster
    from raftkv.testing.proxy import ClientProxy

__all__ = ["BlockingCluster", "ClientProxy", "LocalCluster"]
# pytest always imports this package, so it loads its modules on first use.
__getattr__ = importing(__name__, dict.fromkeys(__all__, "cluster") | {"ClientProxy": "proxy"})
