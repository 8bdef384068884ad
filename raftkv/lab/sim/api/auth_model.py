"""Reference model of users, roles and permissions. It shares no code with ``raftkv.server.state``."""

from dataclasses import dataclass, field
from typing import Any

from raftkv import errors
from raftkv.lab.sim.api.store_model import UNBOUNDED, inside
from raftkv.schema import auth
from raftkv.schema.auth import PermissionType
from raftkv.schema.kv import ResponseHeader

ROOT = "root"

MEMBER = "\0member"
"""The user name under which a member proposes its own requests."""


def require(condition: object, error: type[errors.RequestError]) -> None:
    """Raise ``error`` unless the condition holds."""
    if not condition:
        raise error


@dataclass
class User:
    """A user. ``hashed`` is None for one without a password."""

    hashed: str | None
    roles: set[str] = field(default_factory=set)


@dataclass
class AuthModel:
    """The users and roles. A role maps (key, range_end) to a permission type.

    ``tokens`` has the user of each simple token that was issued and not revoked.
    """

    enabled: bool = False
    revision: int = 1
    users: dict[str, User] = field(default_factory=dict)
    roles: dict[str, dict[tuple[bytes, bytes], int]] = field(default_factory=dict)
    tokens: dict[str, str] = field(default_factory=dict)

    def copy(self) -> AuthModel:
        """Return a copy that shares nothing with this one."""
        users = {name: User(user.hashed, set(user.roles)) for name, user in self.users.items()}
        roles = {name: dict(granted) for name, granted in self.roles.items()}
        return AuthModel(self.enabled, self.revision, users, roles, dict(self.tokens))

    def issue(self, token: str, user: str) -> None:
        """Record a token, unless authentication was disabled since the login."""
        if self.enabled:
            self.tokens[token] = user

    def check_password(self, name: str, hashed: str) -> None:
        """Raise the error with which a login fails."""
        require(self.enabled, errors.AuthNotEnabled)
        require(name in self.users, errors.AuthFailed)
        require(self.users[name].hashed is not None, errors.PasswordNotWanted)
        require(self.users[name].hashed == hashed, errors.AuthFailed)

    def check_user(self, user: str, revision: int | None = None) -> None:
        """Require a valid user who was authenticated at ``revision``; None means the current one."""
        if self.enabled and user != MEMBER:
            require(user, errors.UserEmpty)
            require(revision is None or revision >= self.revision, errors.AuthOldRevision)
            require(user in self.users, errors.PermissionDenied)

    def is_unrestricted(self, user: str) -> bool:
        """Return whether a user may do everything."""
        return not self.enabled or user == MEMBER or (user in self.users and ROOT in self.users[user].roles)

    def check_root(self, user: str) -> None:
        """Require the root role."""
        self.check_user(user)
        require(self.is_unrestricted(user), errors.PermissionDenied)

    def allows(self, user: str, access: PermissionType, key: bytes, end: bytes = b"") -> bool:
        """Return whether a user's permissions together cover a whole range, for reading or writing.

        The first key that is not covered would be the range's start or the end of a permission, so only those
        keys are tested.
        """
        if self.is_unrestricted(user):
            return True
        roles = sorted(self.users[user].roles) if user in self.users else []
        granted = [
            key_range
            for role in roles
            for key_range, kind in self.roles.get(role, {}).items()
            if kind in (access, PermissionType.READWRITE)
        ]
        # A permission without a range_end is for one key, and so ends at the next possible key.
        ends = [range_end or start + b"\0" for start, range_end in granted]
        if end == UNBOUNDED and UNBOUNDED not in ends:
            return False
        ends_in_range = [point for point in ends if point != UNBOUNDED and inside(point, key, end)]
        return all(
            any(inside(point, start, range_end) for start, range_end in granted)
            for point in (key, *ends_in_range)
        )

    def read(self, request: Any, user: str, header: ResponseHeader) -> Any:
        """Answer a request that changes nothing."""
        if isinstance(request, auth.AuthStatusRequest):
            return auth.AuthStatusResponse(header, self.enabled, self.revision)
        require(user or not self.enabled, errors.UserEmpty)
        is_root = self.is_unrestricted(user)
        match request:
            case auth.AuthUserGetRequest(name):
                require(is_root or name == user, errors.PermissionDenied)
                return auth.AuthUserGetResponse(header, sorted(self._user(name).roles))
            case auth.AuthRoleGetRequest(role):
                has_role = user in self.users and role in self.users[user].roles
                require(is_root or has_role, errors.PermissionDenied)
                granted = sorted(self._role(role).items())
                return auth.AuthRoleGetResponse(
                    header, [auth.Permission(kind, key, end) for (key, end), kind in granted]
                )
        require(is_root, errors.PermissionDenied)
        if isinstance(request, auth.AuthUserListRequest):
            return auth.AuthUserListResponse(header, sorted(self.users))
        return auth.AuthRoleListResponse(header, sorted(self.roles))

    def change(self, request: Any) -> None:
        """Apply a request that changes users, roles or the auth status, and revoke the affected tokens."""
        of_role = type(request).__name__.startswith("AuthRole")
        is_new_revision = self._change_role(request) if of_role else self._change(request)
        if is_new_revision:
            self.revision += 1
        if isinstance(request, auth.AuthDisableRequest):
            self.tokens = {}
        elif isinstance(request, auth.AuthUserDeleteRequest | auth.AuthUserChangePasswordRequest):
            self.tokens = {token: user for token, user in self.tokens.items() if user != request.name}

    def _change(self, request: Any) -> bool:
        """Apply a change other than to a role; return whether it increments the revision."""
        match request:
            case auth.AuthEnableRequest():
                require(ROOT in self.users, errors.RootUserNotExist)
                require(ROOT in self.users[ROOT].roles, errors.RootRoleNotExist)
                self.enabled = True
                return False
            case auth.AuthDisableRequest():
                was_enabled, self.enabled = self.enabled, False
                return was_enabled
            case auth.AuthUserAddRequest(name=name, options=options, hashedPassword=hashed):
                require(name, errors.UserEmpty)
                require(name not in self.users, errors.UserAlreadyExist)
                self.users[name] = User(None if options and options.no_password else hashed)
            case auth.AuthUserDeleteRequest(name):
                self._protect(name)
                require(name in self.users, errors.UserNotFound)
                del self.users[name]
            case auth.AuthUserChangePasswordRequest(name=name, hashedPassword=hashed):
                if self._user(name).hashed is not None:
                    self.users[name].hashed = hashed
            case auth.AuthUserGrantRoleRequest(name, role):
                roles = self._user(name).roles
                require(role == ROOT or role in self.roles, errors.RoleNotFound)
                if role in roles:
                    return False
                roles.add(role)
            case auth.AuthUserRevokeRoleRequest(name, role):
                self._protect(name, role)
                require(role in self._user(name).roles, errors.RoleNotGranted)
                self.users[name].roles.remove(role)
        return True

    def _change_role(self, request: Any) -> bool:
        """Apply a change to a role, and return True: each increments the revision."""
        match request:
            case auth.AuthRoleAddRequest(role):
                require(role, errors.RoleEmpty)
                require(role not in self.roles, errors.RoleAlreadyExist)
                self.roles[role] = {}
            case auth.AuthRoleDeleteRequest(role):
                self._protect(role)
                require(role in self.roles, errors.RoleNotFound)
                del self.roles[role]
                for user in self.users.values():
                    user.roles.discard(role)
            case auth.AuthRoleGrantPermissionRequest(role, perm):
                if perm is None:
                    raise errors.PermissionNotGiven
                self._role(role)[perm.key, perm.range_end] = perm.permType
            case auth.AuthRoleRevokePermissionRequest(role, key, end):
                require((key, end) in self._role(role), errors.PermissionNotGranted)
                del self.roles[role][key, end]
        return True

    def _protect(self, *names: str) -> None:
        """Refuse to take away root's access while authentication is enabled."""
        require(not self.enabled or any(name != ROOT for name in names), errors.InvalidAuthManagement)

    def _user(self, name: str) -> User:
        require(name in self.users, errors.UserNotFound)
        return self.users[name]

    def _role(self, name: str) -> dict[tuple[bytes, bytes], int]:
        require(name in self.roles, errors.RoleNotFound)
        return self.roles[name]
