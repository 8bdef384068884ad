"""Watchers of the key-value store.

Watchers have no task of their own, which would cost memory and make the order of replies depend on the event
loop. Late watchers stay synced: as unsynced ones, a compaction would cancel clients that read promptly, and
each would encode its own events.
"""
