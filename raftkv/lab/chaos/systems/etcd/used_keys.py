"""Keeps a run away from an external cluster that holds someone's data.

The workloads delete and overwrite keys, and compact the history. So a run needs a cluster that is empty, or
that holds only what earlier runs have left. A run ends by writing ``END_KEY``, so any newer key is foreign.
An older one is foreign if no workload uses its name: someone wrote it during a run.
"""

import re
from collections.abc import Sequence
from contextlib import suppress

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.systems.etcd.admin import AdminClient
from raftkv.schema.kv import KeyValue, RangeRequest
from raftkv.text.values import plain

END_KEY = b"~raftkv-chaos-run-ended"
"""No workload's prefix covers this key."""

OWN_NAMES = re.compile(
    rb"[abkrtw]-?\d+|n|probe|s|s/\d+|w/end|(lock|unfenced|election)(/[0-9a-f]+|-data)|" + re.escape(END_KEY)
)
"""Matches the keys that a run writes."""

_DANGER = (
    "a run deletes keys and compacts the history. "
    "Use an empty cluster, or delete the keys if nobody needs them"
)


async def empty_the_store(api: AdminClient, url: str) -> int:
    """Delete what earlier runs have left, with its history. Return the revision that precedes the run.

    The checks need every change since the store was empty, and an earlier run may have compacted some.
    Raises ``ChaosError``, and changes nothing, unless all keys were left by earlier runs.
    """
    try:
        keys = await api.read(url, RangeRequest(key=b"\0", range_end=b"\0", keys_only=True))
        if foreign := _foreign(keys):
            raise ChaosError(f"{url} holds keys, such as {plain(foreign[0].key)}, and {_DANGER}")
        if not await api.delete_all(url, max((one.mod_revision for one in keys), default=0)):
            raise ChaosError(f"someone is writing to {url}, and {_DANGER}")
        revision = await api.put(url, END_KEY)
        await api.compact(url, revision)
    except ChaosError:
        raise
    except RaftKvError as error:
        raise ChaosError(f"{url} cannot be prepared for a run: {error}") from error
    return revision - 1


def _foreign(keys: Sequence[KeyValue]) -> list[KeyValue]:
    end = next((one.mod_revision for one in keys if one.key == END_KEY), 0)
    return [one for one in keys if one.mod_revision > end or not OWN_NAMES.fullmatch(one.key)]


async def mark_end(api: AdminClient, url: str) -> None:
    """Record that the present keys are a run's own. If that fails, the next run asks to delete them."""
    with suppress(RaftKvError):
        await api.put(url, END_KEY)
