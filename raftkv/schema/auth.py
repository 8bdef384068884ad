"""etcd's Auth messages, with the field names and numbers of etcd 3.5 (authpb, etcdserverpb)."""

from enum import IntEnum

from raftkv.schema.base import Kind, bool_, bytes_, enum, message, message_class, repeated, string, uint64
from raftkv.schema.kv import ResponseHeader


class PermissionType(IntEnum):
    """authpb.Permission.Type."""

    READ = 0
    WRITE = 1
    READWRITE = 2


@message_class
class Permission:
    """A role's permission to read or write a key range (authpb.Permission)."""

    permType: int = enum(1, PermissionType)
    key: bytes = bytes_(2)
    range_end: bytes = bytes_(3)


@message_class
class UserAddOptions:
    """Options for a new user. A user without a password can authenticate only with a certificate."""

    no_password: bool = bool_(1)


@message_class
class AuthEnableRequest:
    """Enable authentication."""


@message_class
class AuthEnableResponse:
    """Confirms that authentication is enabled."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthDisableRequest:
    """Disable authentication, which gives every client full access."""


@message_class
class AuthDisableResponse:
    """Confirms that authentication is disabled."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthStatusRequest:
    """Check whether authentication is enabled."""


@message_class
class AuthStatusResponse:
    """Whether authentication is enabled, and the revision of the users, roles and permissions."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    enabled: bool = bool_(2)
    authRevision: int = uint64(3)


@message_class
class AuthenticateRequest:
    """Log in with a user name and password to get a token."""

    name: str = string(1)
    password: str = string(2)


@message_class
class AuthenticateResponse:
    """The token to send with later calls."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    token: str = string(2)


@message_class
class AuthUserAddRequest:
    """Add a user. Only the password's hash is written to the Raft log."""

    name: str = string(1)
    password: str = string(2)
    options: UserAddOptions | None = message(3, UserAddOptions)
    hashedPassword: str = string(4)


@message_class
class AuthUserAddResponse:
    """Confirms that the user was added."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthUserGetRequest:
    """Get a user's roles."""

    name: str = string(1)


@message_class
class AuthUserGetResponse:
    """The user's roles."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    roles: list[str] = repeated(2, Kind.STRING)


@message_class
class AuthUserDeleteRequest:
    """Delete a user and invalidate the user's tokens."""

    name: str = string(1)


@message_class
class AuthUserDeleteResponse:
    """Confirms that the user was deleted."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthUserChangePasswordRequest:
    """Change a user's password and invalidate the user's tokens. Only the hash is written to the Raft log."""

    name: str = string(1)
    password: str = string(2)
    hashedPassword: str = string(3)


@message_class
class AuthUserChangePasswordResponse:
    """Confirms that the password was changed."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthUserGrantRoleRequest:
    """Grant a role to a user."""

    user: str = string(1)
    role: str = string(2)


@message_class
class AuthUserGrantRoleResponse:
    """Confirms that the role was granted."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthUserRevokeRoleRequest:
    """Revoke a role from a user."""

    name: str = string(1)
    role: str = string(2)


@message_class
class AuthUserRevokeRoleResponse:
    """Confirms that the role was revoked."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthUserListRequest:
    """List all users."""


@message_class
class AuthUserListResponse:
    """The names of all users, sorted."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    users: list[str] = repeated(2, Kind.STRING)


@message_class
class AuthRoleAddRequest:
    """Add a role."""

    name: str = string(1)


@message_class
class AuthRoleAddResponse:
    """Confirms that the role was added."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthRoleGetRequest:
    """Get a role's permissions."""

    role: str = string(1)


@message_class
class AuthRoleGetResponse:
    """The role's permissions, sorted by key."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    perm: list[Permission] = repeated(2, Permission)


@message_class
class AuthRoleDeleteRequest:
    """Delete a role and revoke it from all users."""

    role: str = string(1)


@message_class
class AuthRoleDeleteResponse:
    """Confirms that the role was deleted."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthRoleListRequest:
    """List all roles."""


@message_class
class AuthRoleListResponse:
    """The names of all roles, sorted."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    roles: list[str] = repeated(2, Kind.STRING)


@message_class
class AuthRoleGrantPermissionRequest:
    """Grant a role a permission on a key range."""

    name: str = string(1)
    perm: Permission | None = message(2, Permission)


@message_class
class AuthRoleGrantPermissionResponse:
    """Confirms that the permission was granted."""

    header: ResponseHeader | None = message(1, ResponseHeader)


@message_class
class AuthRoleRevokePermissionRequest:
    """Revoke a role's permission on exactly this key range."""

    role: str = string(1)
    key: bytes = bytes_(2)
    range_end: bytes = bytes_(3)


@message_class
class AuthRoleRevokePermissionResponse:
    """Confirms that the permission was revoked."""

    header: ResponseHeader | None = message(1, ResponseHeader)
