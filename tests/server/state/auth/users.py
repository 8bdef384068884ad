"""The users and roles that the permission tests of the services and of the API share."""

from collections.abc import Iterable
from typing import Any

from raftkv.schema.auth import (
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
    Permission,
    PermissionType,
)
from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseGrantRequest


def users() -> Iterable[Any]:
    """Yield the requests that create the users and their test data."""
    for name in ("root", "stranger", "ann", "operator"):
        yield AuthUserAddRequest(name, hashedPassword="x")
    yield AuthRoleAddRequest("a")
    yield AuthRoleGrantPermissionRequest("a", Permission(PermissionType.READWRITE, b"a", b"b"))
    yield AuthUserGrantRoleRequest("root", "root")
    yield AuthUserGrantRoleRequest("operator", "root")
    yield AuthUserGrantRoleRequest("ann", "a")
    yield LeaseGrantRequest(60, 7)
    yield PutRequest(b"a/7", b"1", 7)
    yield AuthEnableRequest()
