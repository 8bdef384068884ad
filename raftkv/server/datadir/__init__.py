"""A member's data directory: what it holds, whose it is, and how a member starts on it.

A start has two phases, so that one that is refused changes nothing.

1. The first phase only reads, and may refuse. ``survey.py`` names the state of the directory, and
   ``planning.py`` decides what to do in that state. Its disk is a ``ReadOnlyDisk``, and an import contract
   keeps it away from the modules that write.
2. ``opening.py`` carries out that plan, with ``drafts.py``, ``importing.py`` and ``wal_move.py``.

A start is refused only if it could lose data or serve wrong data. The first sentence of a refusal says what
is wrong, and the second what to do.

A port that another program takes between the phases still fails the start after it has written. As in etcd,
files that a run as root writes cannot be opened by the service's user afterwards.

``earlier_releases.py`` has the cases that only a directory of release 0.3.0 or 0.4.0 needs.
"""
