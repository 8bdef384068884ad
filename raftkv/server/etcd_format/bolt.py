"""The file format of bbolt, the B+ tree database in which etcd stores its data.

A file is a sequence of pages. Pages 0 and 1 are *meta* pages, which locate the root of a tree whose values
are *buckets*. Each bucket is a tree of its own. A *node* of a tree is a leaf or a branch, and occupies one
page or several consecutive ones. Numbers are little-endian.

This module writes a whole database in one pass and reads one; it never updates one. The reader trusts
nothing: it visits each page at most once, so its time and memory are bounded by the size of the file.
"""

from collections.abc import Iterator
from struct import Struct
from typing import BinaryIO, NamedTuple

from raftkv.errors import BackupDamaged

PAGE_BYTES = 4096
"""Page size of the files that are written. The reader accepts any that bbolt does."""

MAX_NODE_BYTES = 256 << 20
"""A larger node counts as corruption. bbolt splits a leaf of more than four values."""

_MAGIC = (0xED0CDAED).to_bytes(4, "little")
_VERSION = 2
_PAGE_SIZES = tuple(1024 << shift for shift in range(15))

_BRANCH, _LEAF, _META, _FREELIST = 0x01, 0x02, 0x04, 0x10
_IS_BUCKET = 0x01
_FREELIST_PAGE = 2

_HEADER = Struct("<QHHI")  # page id, kind, elements, further pages
_META_FIELDS = Struct("<4sIIIQQQQQ")  # magic, version, page size, flags, root, sequence, freelist, pages, txn
_CHECKSUM_BYTES = 8
_LEAF_ELEMENT = Struct("<IIII")  # flags, offset of the key from this element, key size, value size
_BRANCH_ELEMENT = Struct("<IIQ")  # offset of the key from this element, key size, child page
_ELEMENT_BYTES = 16
_BUCKET = Struct("<QQ")  # root page, sequence; with root 0, a leaf follows inline

_MIN_CHILDREN = 2
"""bbolt panics when it rebalances below a branch that has fewer children."""


def _fnv1a(data: bytes) -> bytes:
    """Return the 64-bit FNV-1a hash with which a meta page ends."""
    hashed = 0xCBF29CE484222325
    for byte in data:
        hashed = (hashed ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return hashed.to_bytes(_CHECKSUM_BYTES, "little")


# ---------------------------------------------------------------- writing


class BoltWriter:
    """Builds a database from the leaves up, holding only one unfinished node for each level of a tree.

    For each bucket, call ``add_leaf`` with its pairs in key order, and then ``end_bucket``. Then call
    ``finish``. The results of ``take`` form the file, except that its start must be overwritten with the
    result of ``finish``.
    """

    def __init__(self) -> None:
        self._pages = _FREELIST_PAGE + 1
        self._pending = [bytes(self._pages * PAGE_BYTES)]
        self._branches: list[list[tuple[bytes, int]]] = []  # by level: (first key, page) of each child
        self._buckets: dict[bytes, int] = {}

    def add_leaf(self, pairs: list[tuple[bytes, bytes]], flags: int = 0) -> None:
        """Add fewer than 65,535 pairs as one leaf, of any size. bbolt splits it when it first changes it."""
        content: list[bytes] = []
        elements, offset = [], _ELEMENT_BYTES * len(pairs)
        for key, value in pairs:
            elements.append(_LEAF_ELEMENT.pack(flags, offset, len(key), len(value)))
            content += (key, value)
            offset += len(key) + len(value) - _ELEMENT_BYTES
        self._add_child(0, pairs[0][0] if pairs else b"", self._write_node(_LEAF, elements, content))

    def end_bucket(self, name: bytes) -> None:
        """Make the pairs added since the last call a bucket."""
        self._buckets[name] = self._end_tree()

    def finish(self) -> bytes:
        """Write the tree of buckets. Return the start of the file: both meta pages and an empty freelist."""
        roots = [(name, _BUCKET.pack(page, 0)) for name, page in sorted(self._buckets.items())]
        self.add_leaf(roots, _IS_BUCKET)
        root = self._end_tree()
        pages = []
        for page in (0, 1):
            meta = _META_FIELDS.pack(
                _MAGIC, _VERSION, PAGE_BYTES, 0, root, 0, _FREELIST_PAGE, self._pages, page
            )
            pages.append(_HEADER.pack(page, _META, 0, 0) + meta + _fnv1a(meta))
        pages.append(_HEADER.pack(_FREELIST_PAGE, _FREELIST, 0, 0))
        return b"".join(page.ljust(PAGE_BYTES, b"\0") for page in pages)

    def take(self) -> bytes:
        """Return the pages that were completed since the last call."""
        data = b"".join(self._pending)
        self._pending.clear()
        return data

    def _end_tree(self) -> int:
        """Write the unfinished nodes, and return the page of the root."""
        if not self._branches:
            self.add_leaf([])
        level = 0
        while len(children := self._branches[level]) > 1:
            self._write_branch(level, children)
            level += 1
        self._branches.clear()
        return children[0][1]

    def _add_child(self, level: int, key: bytes, page: int) -> None:
        if level == len(self._branches):
            self._branches.append([])
        children = self._branches[level]
        children.append((key, page))
        size = _HEADER.size + sum(_ELEMENT_BYTES + len(first) for first, _ in children)
        if size > PAGE_BYTES and len(children) >= 2 * _MIN_CHILDREN:
            self._branches[level] = children[-_MIN_CHILDREN:]  # so that the last branch has enough too
            self._write_branch(level, children[:-_MIN_CHILDREN])

    def _write_branch(self, level: int, children: list[tuple[bytes, int]]) -> None:
        elements, offset = [], _ELEMENT_BYTES * len(children)
        for key, page in children:
            elements.append(_BRANCH_ELEMENT.pack(offset, len(key), page))
            offset += len(key) - _ELEMENT_BYTES
        page = self._write_node(_BRANCH, elements, [key for key, _ in children])
        self._add_child(level + 1, children[0][0], page)

    def _write_node(self, kind: int, elements: list[bytes], content: list[bytes]) -> int:
        """Queue a node's pages, and return the id of the first."""
        body = b"".join(elements + content)
        page, size = self._pages, _HEADER.size + len(body)
        pages = -(-size // PAGE_BYTES)
        self._pending += (_HEADER.pack(page, kind, len(elements), pages - 1), body, bytes(-size % PAGE_BYTES))
        self._pages += pages
        return page


# ---------------------------------------------------------------- reading


def is_bolt(file: BinaryIO) -> bool:
    """Return whether either meta page of a file has bbolt's magic number."""
    for offset in (0, *_PAGE_SIZES):
        file.seek(offset + _HEADER.size)
        if file.read(len(_MAGIC)) == _MAGIC:
            return True
    return False


class _Meta(NamedTuple):
    transaction: int
    page_bytes: int
    root: int
    pages: int


class BoltReader:
    """Reads the database in the first ``size`` bytes of ``file``. ``name`` is used in error messages.

    Each bucket can be read once. The constructor and all methods raise BackupDamaged.
    """

    def __init__(self, file: BinaryIO, size: int, name: str) -> None:
        self._file = file
        self._name = name
        self._offset = 0
        self._visited = {0, 1}
        self._meta = self._newest_meta()
        needed = self._meta.pages * self._meta.page_bytes
        if needed > size:
            self._offset = size
            raise self.damaged(f"it is truncated: the database has {needed} bytes")
        self._buckets = dict(self._pairs(self._read_node(self._meta.root), _IS_BUCKET))

    def __contains__(self, bucket: bytes) -> bool:
        return bucket in self._buckets

    def damaged(self, reason: str) -> BackupDamaged:
        """Return the error for a defect in the node that was read last."""
        return BackupDamaged(self._name, self._offset, reason)

    def pairs(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys and values of a bucket in key order. A missing bucket is empty."""
        value = self._buckets.get(bucket)
        if value is None:
            return iter(())
        root = int.from_bytes(value[:8], "little")
        if len(value) < _BUCKET.size + (0 if root else _HEADER.size):
            raise self.damaged(f"the header of bucket {bucket.decode()} is truncated")
        return self._pairs(self._read_node(root) if root else value[_BUCKET.size :], 0)

    def _newest_meta(self) -> _Meta:
        """Return the valid meta page with the higher transaction id, as bbolt does."""
        first = self._read_meta(0)
        metas = [] if first is None else [first]
        for page_bytes in _PAGE_SIZES if first is None else (first.page_bytes,):
            if (second := self._read_meta(page_bytes)) is not None and second.page_bytes == page_bytes:
                metas.append(second)
        if not metas:
            raise self.damaged("neither meta page is valid")
        return max(metas)

    def _read_meta(self, offset: int) -> _Meta | None:
        self._file.seek(offset + _HEADER.size)
        fields = self._file.read(_META_FIELDS.size)
        if self._file.read(_CHECKSUM_BYTES) != _fnv1a(fields):
            return None
        magic, version, page_bytes, _, root, _, _, pages, transaction = _META_FIELDS.unpack(fields)
        if (magic, version) != (_MAGIC, _VERSION) or page_bytes not in _PAGE_SIZES:
            return None
        return _Meta(transaction, page_bytes, root, pages)

    def _read_node(self, page: int) -> bytes:
        page_bytes, pages = self._meta.page_bytes, self._meta.pages
        if page >= pages:
            raise self.damaged(f"it refers to page {page}, but the database has {pages} pages")
        self._offset = page * page_bytes
        node = self._read(self._offset, page_bytes)
        found, _, _, further = _HEADER.unpack_from(node)
        if found != page:
            raise self.damaged(f"page {page} has the id {found}")
        if page + further >= pages or further * page_bytes > MAX_NODE_BYTES:
            raise self.damaged(f"page {page} claims an impossible {further} further pages")
        occupied = range(page, page + further + 1)
        if not self._visited.isdisjoint(occupied):
            raise self.damaged(f"page {page} is used twice")
        self._visited.update(occupied)
        return node + self._read(self._offset + page_bytes, further * page_bytes) if further else node

    def _read(self, offset: int, size: int) -> bytes:
        self._file.seek(offset)
        data = self._file.read(size)
        if len(data) < size:
            raise self.damaged("it was truncated while it was being read")
        return data

    def _pairs(self, node: bytes, flags: int) -> Iterator[tuple[bytes, bytes]]:
        """Yield the pairs of the tree whose root is ``node``. All must have ``flags``."""
        waiting: list[int] = []  # pages, the next one last
        previous = b""
        while True:
            _, kind, count, _ = _HEADER.unpack_from(node)
            elements = node[_HEADER.size : _HEADER.size + count * _ELEMENT_BYTES]
            if kind not in (_BRANCH, _LEAF) or len(elements) < count * _ELEMENT_BYTES:
                raise self.damaged("a page of a tree is neither a leaf nor a branch")
            if kind == _BRANCH:
                waiting += reversed([child for _, _, child in _BRANCH_ELEMENT.iter_unpack(elements)])
                if not count or len(waiting) > self._meta.pages:
                    raise self.damaged(f"a branch has an impossible {count} children")
            else:
                for key, value in self._leaf_pairs(node, elements, flags):
                    if key <= previous:
                        raise self.damaged("the keys are not in order")
                    previous = key
                    yield key, value
            if not waiting:
                return
            node = self._read_node(waiting.pop())

    def _leaf_pairs(self, node: bytes, elements: bytes, flags: int) -> Iterator[tuple[bytes, bytes]]:
        element, end = _HEADER.size, _HEADER.size + len(elements)
        for found, offset, key_bytes, value_bytes in _LEAF_ELEMENT.iter_unpack(elements):
            start, previous_end = element + offset, end
            end = start + key_bytes + value_bytes
            if start < previous_end or end > len(node):
                raise self.damaged("a key or value overlaps another one, or the end of its page")
            if found != flags:
                raise self.damaged("a bucket is in the place of a value, or a value in that of a bucket")
            yield node[start : start + key_bytes], node[start + key_bytes : end]
            element += _ELEMENT_BYTES
