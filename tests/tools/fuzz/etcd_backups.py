"""Fuzz targets for backups in etcd's format: the pages of the file, and the records in its buckets."""

from collections.abc import Iterator
from contextlib import suppress
from random import Random
from unittest.mock import patch

from raftkv.errors import BackupDamaged, FormatTooNew
from raftkv.schema import auth
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.datadir.bootstrap import reset_membership
from raftkv.server.etcd_format import bolt, buckets
from raftkv.server.state.membership import MemberInfo
from tests.server.etcd_format.databases import bolt_reader, database, etcd_reader, exported
from tests.server.state.snapshots import Recorded, load, some_request, written
from tests.tools.fuzz.target import Target, joined, pieces

PAGE_BYTES = 1024
BUCKETS = (
    buckets.KEYS,
    buckets.META,
    buckets.LEASES,
    buckets.AUTH,
    buckets.USERS,
    buckets.ROLES,
    buckets.ALARMS,
)
MEMBER = MemberInfo(5, "", ("http://a",), (), is_learner=False)


def check_database(data: bytes) -> None:
    """Import a database. If it is accepted, a member must be able to start from it and export it."""
    try:
        machine = etcd_reader(data).load()
    except BackupDamaged, FormatTooNew:
        with suppress(BackupDamaged, FormatTooNew):
            etcd_reader(data).summarize()
        return
    store = machine.store
    assert etcd_reader(data).summarize() == (store.revision, store.compact_revision, store.live_keys)
    reset_membership(machine, [MEMBER], 1)
    started = load(written(machine))
    assert list(etcd_reader(exported(started)).load().store.content()) == list(store.content())


def check_pages(data: bytes) -> None:
    """Import a file whose pages are the pieces, so that a mutation does not shift all later pages."""
    pages = list(pieces(data))[:64]
    check_database(b"".join(page[:PAGE_BYTES].ljust(PAGE_BYTES, b"\0") for page in pages))


def check_records(data: bytes) -> None:
    """Import a well-formed file. The pieces alternate: a bucket's number with a key, then its value."""
    content: dict[bytes, dict[bytes, bytes]] = {name: {} for name in BUCKETS}
    parts = pieces(data)
    for key, value in zip(parts, parts, strict=False):
        if len(key) > 1:
            content[BUCKETS[key[0] % len(BUCKETS)]][key[1:]] = value
    check_database(database(content))


def databases() -> Iterator[bytes]:
    for seed in range(8):
        random, run = Random(seed), Recorded()
        for _ in range(seed * 6):
            run.apply(some_request(random, run.machine))
        run.apply(auth.AuthUserAddRequest("ann", hashedPassword="$2a$"))
        run.apply(auth.AuthRoleAddRequest("reader"))
        run.apply(auth.AuthRoleGrantPermissionRequest("reader", auth.Permission(0, b"a", b"b")))
        run.apply(auth.AuthUserGrantRoleRequest("ann", "reader"))
        run.apply(AlarmRequest(AlarmAction.ACTIVATE, 5, AlarmType.NOSPACE))
        yield exported(run.machine)


def page_examples() -> list[bytes]:
    with patch.object(bolt, "PAGE_BYTES", PAGE_BYTES):
        return [
            joined(
                data[start : start + PAGE_BYTES].rstrip(b"\0") for start in range(0, len(data), PAGE_BYTES)
            )
            for data in databases()
        ]


def record_examples() -> Iterator[bytes]:
    for reader in map(bolt_reader, databases()):
        yield joined(
            part
            for number, name in enumerate(BUCKETS)
            for key, value in reader.pairs(name)
            for part in (bytes([number]) + key, value)
        )


TARGETS = [
    Target(
        "bolt",
        "pages of an etcd backup",
        check_pages,
        page_examples,
        around=lambda: patch.object(bolt, "_fnv1a", lambda _: b"checksum"),
    ),
    Target("etcd", "records of an etcd backup", check_records, record_examples),
]
