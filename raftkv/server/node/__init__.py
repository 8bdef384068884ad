"""The node: it runs one consensus core against a disk, a network and a state machine.

Read ``proposals``, ``loop``, ``writer`` and ``read_index`` first, in that order: they carry a request to the
disk and back. ``node`` wires the parts together and has the methods that services call. ``snapshots``
compacts the log, and ``tasks`` holds the other background work.
"""
