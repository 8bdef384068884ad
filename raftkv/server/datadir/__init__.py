"""A member's data directory: what it holds, whose it is, and how a member starts on it.

A start has two phases, so that one that is refused changes nothing.

1. ``planning.py`` only reads. It works out what the directory is and what has to be done, and it may refuse.
   Its disk is a ``ReadOnlyDisk``, and an import contract keeps it away from the modules that write.
2. ``opening.py`` carries out that plan. Only that module, ``drafts.py`` and ``wal_move.py`` write, move,
   link or delete.
"""
