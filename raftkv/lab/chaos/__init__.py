"""The chaos harness: the simulator's workloads and checkers, on real processes, sockets and disks.

The harness learns what really happened from one watcher on each node, because reading the nodes' WALs would
work only for raftkv. Its faults follow events, because faults on a timer tend to heal before the next
election.
"""
