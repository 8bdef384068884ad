"""The replicated auth store: users, roles and permissions, as in etcd.

Changes increment the auth revision, and a request that was authenticated at an older revision is rejected
when it is applied. Passwords are stored as hashes. Simple tokens are replicated too, but left out of
snapshots: they live for minutes, and a client that loses one logs in again.
"""

from collections.abc import Callable, Iterable
from typing import Any, ClassVar, NamedTuple

from raftkv import errors
from raftkv.schema.auth import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest,
    Permission,
)
from raftkv.server.state.auth.permissions import Ranges, ranges_of
from raftkv.server.state.sections import CopiedDump, invalid_snapshot, pack_block, unpack_block

ROOT = "root"
"""The user that must exist before authentication can be enabled, and the role with all permissions."""

FIRST_REVISION = 1

# Not a `type` statement, because isinstance takes it.
AuthChange = (
    AuthEnableRequest
    | AuthDisableRequest
    | AuthUserAddRequest
    | AuthUserDeleteRequest
    | AuthUserChangePasswordRequest
    | AuthUserGrantRoleRequest
    | AuthUserRevokeRoleRequest
    | AuthRoleAddRequest
    | AuthRoleDeleteRequest
    | AuthRoleGrantPermissionRequest
    | AuthRoleRevokePermissionRequest
)


class User(NamedTuple):
    """A user's password hash ("" if it has no password) and sorted roles."""

    hashed: str
    roles: tuple[str, ...] = ()
    no_password: bool = False


class Principal(NamedTuple):
    """The user behind a request, and the auth revision at which it was verified (etcd's ``AuthInfo``)."""

    user: str = ""
    revision: int = 0


ANONYMOUS = Principal()
MEMBER = Principal("\0member")
"""The principal of a member's own requests. No user can have this name."""


class AuthStore:
    """The users and roles of a cluster."""

    name: ClassVar[str] = "auth"
    version: ClassVar[int] = 1

    def __init__(self) -> None:
        self.enabled = False
        self.revision = FIRST_REVISION
        self.users: dict[str, User] = {}
        self.roles: dict[str, tuple[Permission, ...]] = {}
        self.tokens: dict[str, str] = {}
        """Maps simple tokens to their users. Each member expires tokens by its own clock."""

        self._added_at: dict[str, int] = {}
        """The auth revision at which each user was added. Only open streams need it, so it is not stored."""

        self._loaded_at = 0
        """The auth revision of the snapshot that was loaded. ``_added_at`` lacks all changes up to it."""

        self._ranges: dict[str, Ranges] = {}
        """Cache of each user's merged permissions, cleared on every change."""

    # ---------------------------------------------------------------- authorization

    def check_user(self, principal: Principal) -> None:
        """Require a valid user if authentication is enabled.

        Raises UserEmpty (no token), AuthOldRevision, PermissionDenied (the user was deleted).
        """
        if not self.enabled or principal == MEMBER:
            return
        if not principal.revision:
            raise errors.UserEmpty
        if principal.revision < self.revision:
            raise errors.AuthOldRevision
        if principal.user not in self.users:
            raise errors.PermissionDenied

    def check_root(self, principal: Principal) -> None:
        """Require the root role. Raises PermissionDenied and the errors of ``check_user``."""
        self.check_user(principal)
        if self.enabled and principal != MEMBER and not self.is_root(principal.user):
            raise errors.PermissionDenied

    def brought_up_to_date(self, principal: Principal) -> Principal:
        """Return a stream's principal at the current revision; ANONYMOUS if a new user has taken its name."""
        if self._added_at.get(principal.user, 0) > principal.revision:
            return ANONYMOUS
        return Principal(principal.user, self.revision)

    def may_be_replaced(self, principal: Principal, hashed: str) -> bool:
        """Return whether a snapshot may hide that a new user has taken a principal's name.

        ``hashed`` is the hash that the user had at the principal's revision. Only the same user still has it.
        """
        has_missed_changes = principal.user in self.users and principal.revision < self._loaded_at
        return has_missed_changes and not (hashed and hashed == self.hash_of(principal.user))

    def hash_of(self, user: str) -> str:
        """Return a user's password hash, or "" if there is none. Its salt makes it unique."""
        return self.users[user].hashed if user in self.users else ""

    def is_root(self, user: str) -> bool:
        """Return whether a user has the root role."""
        return user in self.users and ROOT in self.users[user].roles

    def ranges_of(self, principal: Principal) -> Ranges | None:
        """Return the ranges that a principal may read and write, or None for all.

        Raises as ``check_user``.
        """
        self.check_user(principal)
        if not self.enabled or principal == MEMBER or self.is_root(principal.user):
            return None
        if principal.user not in self._ranges:
            granted = (self.roles.get(role, ()) for role in self.users[principal.user].roles)
            self._ranges[principal.user] = ranges_of(perm for role in granted for perm in role)
        return self._ranges[principal.user]

    # ---------------------------------------------------------------- changes

    def change(self, request: AuthChange) -> None:
        """Apply a change. Raises RequestError before anything is modified."""
        changes: dict[type, Callable[[Any], None]] = {
            AuthEnableRequest: self._enable,
            AuthDisableRequest: self._disable,
            AuthUserAddRequest: self._add_user,
            AuthUserDeleteRequest: self._delete_user,
            AuthUserChangePasswordRequest: self._change_password,
            AuthUserGrantRoleRequest: self._grant_role,
            AuthUserRevokeRoleRequest: self._revoke_role,
            AuthRoleAddRequest: self._add_role,
            AuthRoleDeleteRequest: self._delete_role,
            AuthRoleGrantPermissionRequest: self._grant_permission,
            AuthRoleRevokePermissionRequest: self._revoke_permission,
        }
        changes[type(request)](request)

    def add_token(self, token: str, user: str) -> None:
        """Register a token, unless its user was deleted or authentication was disabled meanwhile."""
        if user in self.users and self.enabled:
            self.tokens[token] = user

    def _changed(self) -> None:
        self.revision += 1
        self._ranges.clear()

    def _revoke_tokens(self, user: str) -> None:
        self.tokens = {token: owner for token, owner in self.tokens.items() if owner != user}

    def _enable(self, request: AuthEnableRequest) -> None:
        if self.enabled:
            return
        if ROOT not in self.users:
            raise errors.RootUserNotExist
        if not self.is_root(ROOT):
            raise errors.RootRoleNotExist
        self.enabled = True

    def _disable(self, request: AuthDisableRequest) -> None:
        if self.enabled:
            self.enabled = False
            self.tokens = {}
            self._changed()

    def _add_user(self, request: AuthUserAddRequest) -> None:
        if not request.name:
            raise errors.UserEmpty
        if request.name in self.users:
            raise errors.UserAlreadyExist
        no_password = request.options is not None and request.options.no_password
        self.users[request.name] = User("" if no_password else request.hashedPassword, (), no_password)
        self._changed()
        self._added_at[request.name] = self.revision

    def _delete_user(self, request: AuthUserDeleteRequest) -> None:
        if self.enabled and request.name == ROOT:
            raise errors.InvalidAuthManagement
        self._user(request.name)
        del self.users[request.name]
        self._added_at.pop(request.name, None)
        self._revoke_tokens(request.name)
        self._changed()

    def _change_password(self, request: AuthUserChangePasswordRequest) -> None:
        user = self._user(request.name)
        if not user.no_password:
            self.users[request.name] = user._replace(hashed=request.hashedPassword)
        self._revoke_tokens(request.name)
        self._changed()

    def _grant_role(self, request: AuthUserGrantRoleRequest) -> None:
        user = self._user(request.user)
        if request.role != ROOT:
            self._role(request.role)
        if request.role not in user.roles:
            self.users[request.user] = user._replace(roles=tuple(sorted((*user.roles, request.role))))
            self._changed()

    def _revoke_role(self, request: AuthUserRevokeRoleRequest) -> None:
        if self.enabled and request.name == request.role == ROOT:
            raise errors.InvalidAuthManagement
        user = self._user(request.name)
        if request.role not in user.roles:
            raise errors.RoleNotGranted
        self._remove_role(request.name, request.role)
        self._changed()

    def _remove_role(self, name: str, role: str) -> None:
        user = self.users[name]
        self.users[name] = user._replace(roles=tuple(one for one in user.roles if one != role))

    def _add_role(self, request: AuthRoleAddRequest) -> None:
        if not request.name:
            raise errors.RoleEmpty
        if request.name in self.roles:
            raise errors.RoleAlreadyExist
        self.roles[request.name] = ()
        self._changed()

    def _delete_role(self, request: AuthRoleDeleteRequest) -> None:
        if self.enabled and request.role == ROOT:
            raise errors.InvalidAuthManagement
        self._role(request.role)
        del self.roles[request.role]
        for name in self.users:
            self._remove_role(name, request.role)
        self._changed()

    def _grant_permission(self, request: AuthRoleGrantPermissionRequest) -> None:
        if request.perm is None:
            raise errors.PermissionNotGiven
        granted = self._role(request.name)
        key_range = request.perm.key, request.perm.range_end
        others = [perm for perm in granted if (perm.key, perm.range_end) != key_range]
        self.roles[request.name] = tuple(sorted((*others, request.perm), key=_range_of))
        self._changed()

    def _revoke_permission(self, request: AuthRoleRevokePermissionRequest) -> None:
        granted = self._role(request.role)
        left = tuple(perm for perm in granted if _range_of(perm) != (request.key, request.range_end))
        if len(left) == len(granted):
            raise errors.PermissionNotGranted
        self.roles[request.role] = left
        self._changed()

    def _user(self, name: str) -> User:
        if name not in self.users:
            raise errors.UserNotFound
        return self.users[name]

    def _role(self, name: str) -> tuple[Permission, ...]:
        if name not in self.roles:
            raise errors.RoleNotFound
        return self.roles[name]

    # ---------------------------------------------------------------- snapshot section

    def content(self) -> Iterable[Any]:
        yield [self.enabled, self.revision]
        yield from ([name, *user] for name, user in sorted(self.users.items()))
        yield from ([name, _pack_permissions(perms)] for name, perms in sorted(self.roles.items()))

    def dump(self) -> CopiedDump:
        """See ``Section``: one block, which is empty if the auth store was never changed."""
        if self.revision == FIRST_REVISION:
            return CopiedDump([pack_block()])
        users = [[name, *user] for name, user in sorted(self.users.items())]
        roles = [[name, _pack_permissions(perms)] for name, perms in sorted(self.roles.items())]
        return CopiedDump([pack_block(self.enabled, self.revision, users, roles)])

    def load(self, data: bytes) -> None:
        match unpack_block(data):
            case (bool(enabled), int(revision), (*users,), (*roles,)) if revision > FIRST_REVISION:
                self.enabled, self.revision, self._loaded_at = enabled, revision, revision
                self.users = dict(map(_load_user, users))
                self.roles = dict(map(_load_role, roles))
            case _:
                raise invalid_snapshot("invalid users and roles")

    def finish_load(self) -> bool:
        """See ``Section``: nothing is left to do."""
        return False


def _range_of(perm: Permission) -> tuple[bytes, bytes]:
    return perm.key, perm.range_end


def _pack_permissions(perms: Iterable[Permission]) -> list[list[Any]]:
    return [[perm.permType, perm.key, perm.range_end] for perm in perms]


def _load_user(fields: Any) -> tuple[str, User]:
    match fields:
        case (str(name), str(hashed), (*roles,), bool(no_password)) if all(
            isinstance(role, str) for role in roles
        ):
            return name, User(hashed, tuple(roles), no_password)
    raise invalid_snapshot("no user")


def _load_role(fields: Any) -> tuple[str, tuple[Permission, ...]]:
    match fields:
        case (str(name), (*perms,)):
            return name, tuple(map(_load_permission, perms))
    raise invalid_snapshot("no role")


def _load_permission(fields: Any) -> Permission:
    match fields:
        case (int(kind), bytes(key), bytes(range_end)):
            return Permission(kind, key, range_end)
    raise invalid_snapshot("no permission")
