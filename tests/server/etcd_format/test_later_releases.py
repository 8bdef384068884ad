"""Backups of etcd 3.6 and 3.7 open whole. Each was saved by that release's ``etcdctl snapshot save``.

Their history: put /old (revision 2), /app/color=red (3), delete /old (4), /app/color=green (5) and blue (6),
/app/size=3 (7), delete /app/size (8), /app/owner with a lease (9). It is compacted at revision 4.
"""

from pathlib import Path

import bcrypt
import pytest

from raftkv.errors import Compacted, PermissionDenied
from raftkv.schema.kv import PutRequest, RangeRequest
from raftkv.server.backup import load_backup
from raftkv.server.state.auth.store import Principal

LEASES = {"3.6.17": 7587900036088928781, "3.7.4": 7587900036089406733}


@pytest.mark.parametrize("release", LEASES)
def test_keys_history_leases_and_users_are_read(release):
    machine = load_backup(Path(__file__).with_name("backups") / f"etcd-{release}.db")
    store, auth, lease = machine.store, machine.auth, LEASES[release]

    def keys_at(revision):
        found = store.range(RangeRequest(b"\0", b"\0", revision=revision)).kvs
        return [(one.key, one.value, one.mod_revision, one.version, one.lease) for one in found]

    blue = (b"/app/color", b"blue", 6, 3, 0)
    assert store.revision == 9
    assert keys_at(9) == [blue, (b"/app/owner", b"worker-1", 9, 1, lease)]
    assert keys_at(7) == [blue, (b"/app/size", b"3", 7, 1, 0)]
    assert keys_at(4) == [(b"/app/color", b"red", 3, 1, 0)]
    with pytest.raises(Compacted):
        keys_at(3)
    assert lease in machine.leases

    assert auth.enabled
    assert (auth.is_root("root"), auth.is_root("app")) == (True, False)
    for user in ("root", "app"):
        assert bcrypt.checkpw(f"{user}-password".encode(), auth.hash_of(user).encode())
    with pytest.raises(PermissionDenied):
        machine.authorize(PutRequest(b"/app/color"), Principal("app", auth.revision))
