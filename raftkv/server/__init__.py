"""One member of a cluster: the Raft node, its storage and state machine, and etcd's API on top.

``main.py`` puts the parts together.
"""

from raftkv._moved import renamed

__getattr__ = renamed(__name__)
