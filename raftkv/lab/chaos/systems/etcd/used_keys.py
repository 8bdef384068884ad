"""Keeps a run away from an external cluster that holds someone's data.

The workloads delete and overwrite keys, and compact the history. So a run needs a cluster that is empty, or
that holds only what earlier runs have left. A run ends by writing ``END_KEY``, so any newer key is foreign.
An older one is foreign if no workload uses its name: someone wrote it during a run.
"""

import re
from contextlib import suppress

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.systems.etcd.admin import AdminClient
from raftkv.schema.kv import RangeRequest
from raftkv.text.values import plain

END_KEY = b"~raftkv-chaos-run-ended"
"""No workload's prefix covers this key."""

OWN_NAMES = re.compile(
    rb"[abkrtw]-?\d+|n|probe|s|s/\d+|w/end|(lock|unfenced|election)(/[0-9a-f]+|-data)|" + re.escape(END_KEY)
)
"""Matches the keys that a run writes."""


async def refuse_foreign_keys(api: AdminClient, url: str) -> None:
    """Raise ``ChaosError`` unless all keys were left by earlier runs."""
    try:
        ends = await api.read(url, RangeRequest(key=END_KEY))
        since = ends[0].mod_revision + 1 if ends else 0
        newer = RangeRequest(key=b"\0", range_end=b"\0", limit=1, keys_only=True, min_mod_revision=since)
        if not (foreign := await api.read(url, newer)):
            older = await api.read(url, RangeRequest(key=b"\0", range_end=b"\0", keys_only=True))
            foreign = [one for one in older if not OWN_NAMES.fullmatch(one.key)]
    except RaftKvError as error:
        raise ChaosError(f"the keys of {url} cannot be read: {error}") from error
    if foreign:
        raise ChaosError(
            f"{url} holds keys, such as {plain(foreign[0].key)}, and a run deletes keys and compacts the "
            "history. Use an empty cluster, or delete the keys if nobody needs them"
        )


async def mark_end(api: AdminClient, url: str) -> None:
    """Record that the present keys are a run's own. If that fails, the next run asks to delete them."""
    with suppress(RaftKvError):
        await api.put(url, END_KEY)
