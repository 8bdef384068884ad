"""etcd's Auth service: users, roles, permissions and logins.

Changes go through the log, which holds password hashes and never passwords. Reads wait for a read barrier;
etcd appends a log entry for each.
"""

import asyncio
import re
import secrets
import string
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import Any, Final

lazy import bcrypt

from raftkv.errors import (
    AuthFailed,
    AuthNotEnabled,
    AuthOldRevision,
    InvalidAuthManagement,
    InvalidRequest,
    PasswordNotWanted,
    PasswordTooLong,
    PermissionDenied,
    RoleNotFound,
    UserNotFound,
)
from raftkv.schema import auth as schema
from raftkv.schema.kv import ResponseHeader
from raftkv.server.auth.login_queue import LoginQueue
from raftkv.server.auth.principal import address, current_principal
from raftkv.server.node.node import Node
from raftkv.server.service.checks import check_message, check_proposal
from raftkv.server.service.header import current_header, fill_header
from raftkv.server.state.auth.store import AuthStore, Principal
from raftkv.server.state.commands import GrantToken
from raftkv.server.state.mvcc.bounds import bounds

TOKEN_CHARS: Final = 16
MAX_PASSWORD_BYTES: Final = 72
"""bcrypt ignores the bytes beyond this length, so a longer password cannot be set.

A login cuts its password here, because a stored hash may be of a longer one.
"""

BCRYPT_HASH: Final = re.compile(r"\$2[abxy]\$\d\d\$[./A-Za-z0-9]{53}")


class Secrets:
    """The parts of authentication that need a thread or real randomness. The simulator replaces them."""

    async def hash(self, password: bytes, cost: int) -> str:
        """Return a password's bcrypt hash."""
        return await _in_thread(_bcrypt, password, cost)

    async def verify(self, password: bytes, hashed: str) -> bool:
        """Return whether a password has this hash."""
        return await _in_thread(_verify, password, hashed.encode())

    def new_token(self) -> str:
        """Return the random part of a simple token."""
        return "".join(secrets.choice(string.ascii_letters) for _ in range(TOKEN_CHARS))


class AuthService:
    """The Auth service of one member.

    Changes raise RequestError (rejected, no effect), RequestTimedOut (outcome unknown), or NotCapable and
    TooManyRequests (definitely not applied).
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self.secrets = Secrets()
        self._cost = node.config.bcrypt_cost
        # Hash one password at a time: each takes 50 ms of CPU, and password guessing must not use every core.
        self._hashing = LoginQueue(node.config.max_waiting_logins)
        self._dummy_hash = ""  # checked for unknown users, so that timing does not reveal them

    @property
    def _auth(self) -> AuthStore:
        return self._node.machine.auth

    async def enable(self, request: schema.AuthEnableRequest) -> schema.AuthEnableResponse:
        """Enable authentication."""
        return schema.AuthEnableResponse(await self._change(request))

    async def disable(self, request: schema.AuthDisableRequest) -> schema.AuthDisableResponse:
        """Disable authentication and invalidate all tokens."""
        return schema.AuthDisableResponse(await self._change(request))

    async def status(self, request: schema.AuthStatusRequest) -> schema.AuthStatusResponse:
        """Report whether authentication is enabled. As in etcd 3.7, this needs no token."""
        await self._node.read_barrier()
        return schema.AuthStatusResponse(current_header(self._node), self._auth.enabled, self._auth.revision)

    async def authenticate(self, request: schema.AuthenticateRequest) -> schema.AuthenticateResponse:
        """Check a password and issue a token.

        Raises AuthNotEnabled, AuthFailed, PasswordNotWanted, TooManyLogins.
        """
        await self._node.read_barrier()
        tokens = self._node.tokens
        while True:
            hashed = await self._check_password(request.name, request.password)
            if not tokens.is_replicated:
                await self._node.read_barrier()  # nothing else would reveal a change that this member lacks
            # The check took a while. It holds at any revision at which the user still has that hash.
            while self._auth.enabled and self._auth.hash_of(request.name) == hashed:
                with suppress(AuthOldRevision):
                    token = await tokens.make(request.name, self._auth.revision, self._grant)
                    return schema.AuthenticateResponse(current_header(self._node), token)

    async def _grant(self, user: Principal) -> str:
        """Create a simple token and replicate it to all members."""
        text = self.secrets.new_token()
        response: schema.AuthenticateResponse = await self._node.propose(GrantToken(user.user, text), user)
        return response.token

    async def _check_password(self, name: str, password: str) -> str:
        """Return the user's hash, which the password has matched."""
        if not self._auth.enabled:
            raise AuthNotEnabled
        user = self._auth.users.get(name)
        if user is not None and user.no_password:
            raise PasswordNotWanted
        secret = password.encode()[:MAX_PASSWORD_BYTES]
        hashed = None if user is None else user.hashed
        attempt = (sha256(name.encode()).digest(), secret, hashed)  # a queued check keeps no oversized name
        queue = "" if user is None else name
        if not await self._hashing.check(address(), queue, attempt, partial(self._matches, secret, hashed)):
            raise AuthFailed
        return hashed or ""

    async def _matches(self, password: bytes, hashed: str | None) -> bool:
        """Return whether a password has this hash. None stands for an unknown user, and takes as long."""
        if not self._dummy_hash:
            self._dummy_hash = await self.secrets.hash(b"", self._cost)
        if hashed is None:
            await self.secrets.verify(password, self._dummy_hash)
            return False
        return await self.secrets.verify(password, hashed)

    async def user_add(self, request: schema.AuthUserAddRequest) -> schema.AuthUserAddResponse:
        """Add a user. etcd ignores ``hashedPassword`` here, which leaves the user with an empty password."""
        await self._check_root()
        no_password = request.options is not None and request.options.no_password
        if no_password or not request.name:
            hashed = ""
        elif request.hashedPassword and not request.password:
            hashed = _decode_hash(request.hashedPassword)
        else:
            hashed = await self._hash(request.password)
        logged = schema.AuthUserAddRequest(request.name, "", request.options, hashed)
        return schema.AuthUserAddResponse(await self._change(logged))

    async def user_get(self, request: schema.AuthUserGetRequest) -> schema.AuthUserGetResponse:
        """Return a user's roles. Allowed for root and for that user."""
        await self._node.read_barrier()
        try:
            self._auth.check_root(current_principal())
        except PermissionDenied:
            if request.name != current_principal().user:
                raise
        user = self._auth.users.get(request.name)
        if user is None:
            raise UserNotFound
        return schema.AuthUserGetResponse(current_header(self._node), list(user.roles))

    async def user_delete(self, request: schema.AuthUserDeleteRequest) -> schema.AuthUserDeleteResponse:
        """Remove a user."""
        return schema.AuthUserDeleteResponse(await self._change(request))

    async def user_change_password(
        self, request: schema.AuthUserChangePasswordRequest
    ) -> schema.AuthUserChangePasswordResponse:
        """Change a user's password. As in etcd, a request without password or hash locks the user out."""
        await self._check_root()
        if request.password:
            hashed = await self._hash(request.password)
        else:
            hashed = _decode_hash(request.hashedPassword) if request.hashedPassword else ""
        logged = schema.AuthUserChangePasswordRequest(request.name, "", hashed)
        return schema.AuthUserChangePasswordResponse(await self._change(logged))

    async def user_grant_role(
        self, request: schema.AuthUserGrantRoleRequest
    ) -> schema.AuthUserGrantRoleResponse:
        """Grant a role to a user."""
        return schema.AuthUserGrantRoleResponse(await self._change(request))

    async def user_revoke_role(
        self, request: schema.AuthUserRevokeRoleRequest
    ) -> schema.AuthUserRevokeRoleResponse:
        """Revoke a role from a user."""
        return schema.AuthUserRevokeRoleResponse(await self._change(request))

    async def user_list(self, request: schema.AuthUserListRequest) -> schema.AuthUserListResponse:
        """List all users."""
        await self._check_root()
        return schema.AuthUserListResponse(current_header(self._node), sorted(self._auth.users))

    async def role_add(self, request: schema.AuthRoleAddRequest) -> schema.AuthRoleAddResponse:
        """Add a role."""
        return schema.AuthRoleAddResponse(await self._change(request))

    async def role_get(self, request: schema.AuthRoleGetRequest) -> schema.AuthRoleGetResponse:
        """Return a role's permissions. Allowed for root and for users with that role."""
        await self._node.read_barrier()
        try:
            self._auth.check_root(current_principal())
        except PermissionDenied:
            user = self._auth.users.get(current_principal().user)  # a certificate may name an unknown user
            if user is None or request.role not in user.roles:
                raise
        if request.role not in self._auth.roles:
            raise RoleNotFound
        return schema.AuthRoleGetResponse(current_header(self._node), list(self._auth.roles[request.role]))

    async def role_delete(self, request: schema.AuthRoleDeleteRequest) -> schema.AuthRoleDeleteResponse:
        """Remove a role."""
        return schema.AuthRoleDeleteResponse(await self._change(request))

    async def role_list(self, request: schema.AuthRoleListRequest) -> schema.AuthRoleListResponse:
        """List all roles."""
        await self._check_root()
        return schema.AuthRoleListResponse(current_header(self._node), sorted(self._auth.roles))

    async def role_grant_permission(
        self, request: schema.AuthRoleGrantPermissionRequest
    ) -> schema.AuthRoleGrantPermissionResponse:
        """Grant a permission to a role. Raises InvalidAuthManagement for an empty key or an empty range.

        The state machine does not check the range, because logs of older versions may contain such a grant.
        """
        if request.perm is not None and not _is_valid_range(request.perm):
            await self._check_root()
            raise InvalidAuthManagement
        return schema.AuthRoleGrantPermissionResponse(await self._change(request))

    async def role_revoke_permission(
        self, request: schema.AuthRoleRevokePermissionRequest
    ) -> schema.AuthRoleRevokePermissionResponse:
        """Revoke a permission from a role."""
        return schema.AuthRoleRevokePermissionResponse(await self._change(request))

    async def _change(self, request: Any) -> ResponseHeader:
        limit = self._node.config.max_request_bytes
        check_proposal(check_message(request, limit), limit)
        header: ResponseHeader = await self._node.propose(request, current_principal())
        fill_header(header, self._node)
        return header

    async def _check_root(self) -> None:
        """Require the root role. Called before any expensive work."""
        await self._node.read_barrier()
        self._auth.check_root(current_principal())

    async def _hash(self, password: str) -> str:
        """Hash a new password. Raises PasswordTooLong or InvalidRequest if others would match its hash."""
        if "\N{REPLACEMENT CHARACTER}" in password:  # the decoders put it in place of any invalid bytes
            raise InvalidRequest("raftkv: the password has U+FFFD, or is not valid UTF-8; choose another")
        if len(password.encode()) > MAX_PASSWORD_BYTES:
            raise PasswordTooLong
        async with self._hashing.turn(address(), ""):
            return await self.secrets.hash(password.encode(), self._cost)


def _is_valid_range(permission: schema.Permission) -> bool:
    start, end = bounds(permission.key, permission.range_end)
    return bool(start) and (end is None or start < end)


def _decode_hash(encoded: str) -> str:
    """Return the bcrypt hash in a request's ``hashedPassword``. Raises InvalidRequest."""
    with suppress(ValueError):
        hashed = b64decode("".join(encoded.split()), validate=True).decode("ascii").strip()
        if BCRYPT_HASH.fullmatch(hashed):
            return hashed
    raise InvalidRequest("raftkv: hashedPassword must be a bcrypt hash, encoded in base64")


def _verify(password: bytes, hashed: bytes) -> bool:
    try:
        return bcrypt.checkpw(password, hashed)
    except ValueError:  # no hash, or from etcd one that is not bcrypt's: no password matches
        return False


def _bcrypt(password: bytes, cost: int) -> str:
    return bcrypt.hashpw(password, bcrypt.gensalt(cost)).decode("ascii")


async def _in_thread[T](call: Callable[..., T], *arguments: Any) -> T:
    """Run a slow function in a thread, so that it does not block the event loop."""
    return await asyncio.to_thread(call, *arguments)  # noqa: TID251 - it touches no node state
