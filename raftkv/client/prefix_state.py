"""An immutable map of the keys under a prefix, whose next version costs about the same at any size.

Copying a dict for each change would take milliseconds with 100,000 keys. So the pairs are in a hash trie,
and a change copies only the path to its leaf. All versions share the rest.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from zlib import crc32

from raftkv.client.keys import Text, as_bytes
from raftkv.client.position import Event
from raftkv.schema.kv import KeyValue

BRANCH_BITS, HASH_BITS = 5, 32
BRANCHES = 1 << BRANCH_BITS

MAX_LEAF_PAIRS = 64
"""A leaf with more pairs is split, unless their keys all have the same hash."""

type _Node = dict[bytes, KeyValue] | tuple[_Node, ...]


class PrefixState(Mapping[bytes, KeyValue]):
    """All pairs under a prefix at one ``revision`` of the store, by key. It never changes.

    A key may also be looked up as str. Iteration is in the order of the keys.
    """

    __slots__ = ("_count", "_revision", "_root")

    def __init__(self, revision: int, pairs: Iterable[KeyValue] = ()) -> None:
        by_key = {pair.key: pair for pair in pairs}
        self._revision, self._count, self._root = revision, len(by_key), _split(by_key, 0)

    @property
    def revision(self) -> int:
        """A revision at which the store had exactly these pairs."""
        return self._revision

    def __getitem__(self, key: Text) -> KeyValue:
        key = as_bytes("key", key)
        node, bits = self._root, crc32(key)
        while isinstance(node, tuple):
            node, bits = node[bits % BRANCHES], bits >> BRANCH_BITS
        return node[key]

    def get(self, key: Text, default: KeyValue | None = None) -> KeyValue | None:  # type: ignore[override]
        """Return the pair of a key, or ``default`` if it does not exist."""
        return super().get(as_bytes("key", key), default)

    def __iter__(self) -> Iterator[bytes]:
        return iter(sorted(key for leaf in _leaves(self._root) for key in leaf))

    def __len__(self) -> int:
        return self._count

    def __repr__(self) -> str:
        return f"<PrefixState at revision {self._revision}, keys: {self._count}>"

    def after(self, events: Sequence[Event]) -> PrefixState:
        """Return the state that follows from the events of one or more whole revisions."""
        state = PrefixState(events[-1].revision)
        state._count, state._root = self._count, self._root
        for event in events:
            state._count += (not event.is_delete) - (event.key in state)
            state._root = _changed(state._root, event, 0)
        return state


def _branch(key: bytes, shift: int) -> int:
    return (crc32(key) >> shift) % BRANCHES


def _split(leaf: dict[bytes, KeyValue], shift: int) -> _Node:
    """Return a node with the pairs of a leaf. ``shift`` bits of their hashes have led to it."""
    if len(leaf) <= MAX_LEAF_PAIRS or shift >= HASH_BITS:
        return leaf
    children: list[dict[bytes, KeyValue]] = [{} for _ in range(BRANCHES)]
    for key, pair in leaf.items():
        children[_branch(key, shift)][key] = pair
    return tuple(_split(child, shift + BRANCH_BITS) for child in children)


def _changed(node: _Node, event: Event, shift: int) -> _Node:
    """Return a copy of a node with one change."""
    if isinstance(node, tuple):
        place = _branch(event.key, shift)
        return (*node[:place], _changed(node[place], event, shift + BRANCH_BITS), *node[place + 1 :])
    leaf = node | {event.key: event.kv}
    if event.is_delete:
        del leaf[event.key]
    return _split(leaf, shift)


def _leaves(node: _Node) -> Iterator[dict[bytes, KeyValue]]:
    if isinstance(node, dict):
        yield node
    else:
        for child in node:
            yield from _leaves(child)
