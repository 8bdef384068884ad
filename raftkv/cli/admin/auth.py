"""``raftkv auth``, ``user`` and ``role``: authentication and role-based access control."""

import argparse
import os
import sys
from collections.abc import Iterator
from typing import Any
lazy import getpass

from raftkv.cli.connection import connect
from raftkv.cli.encoding import bytes_to_json, from_base64
from raftkv.cli.exits import Exit
from raftkv.cli.kv.keys import range_fields
from raftkv.cli.output import Summary, print_result
from raftkv.client import Refused
from raftkv.client.keys import EVERYTHING, prefix_of
from raftkv.errors import ConfigError

ROOT = "root"
"""Name of the user, and of its role, that must exist before authentication can be enabled."""

OPEN_ENDED = "<open ended>"
"""etcdctl's text for the end of an unbounded range."""


def enable(arguments: argparse.Namespace) -> int:
    """Enable authentication. Like etcdctl, first grant the root role to the root user if necessary."""
    client = connect(arguments)
    try:
        client.write("/v3/auth/enable", {})
    except Refused as error:
        if "root user does not have root role" not in str(error):
            raise
        if ROOT not in client.read("/v3/auth/role/list", {}).get("roles", []):
            client.write("/v3/auth/role/add", {"name": ROOT})
        client.write("/v3/auth/user/grant", {"user": ROOT, "role": ROOT})
        client.write("/v3/auth/enable", {})
    print_result(Summary(["Authentication Enabled"], {"enabled": True}), arguments)
    return Exit.OK


def disable(arguments: argparse.Namespace) -> int:
    """Disable authentication."""
    return _change("disable", {}, "Authentication Disabled", {"enabled": False}, arguments)


def status(arguments: argparse.Namespace) -> int:
    """Print whether authentication is enabled, and the auth revision."""
    response = connect(arguments).read("/v3/auth/status", {})
    enabled, revision = bool(response.get("enabled", False)), int(response.get("authRevision", 0))
    lines = [f"Authentication Status: {str(enabled).lower()}", f"AuthRevision: {revision}"]
    print_result(Summary(lines, {"enabled": enabled, "auth_revision": revision}), arguments)
    return Exit.OK


def _change(
    path: str, body: dict[str, Any], line: str, values: dict[str, Any], arguments: argparse.Namespace
) -> int:
    connect(arguments).write(f"/v3/auth/{path}", body)
    print_result(Summary([line], values), arguments)
    return Exit.OK


# ---------------------------------------------------------------- users


def add_user(arguments: argparse.Namespace) -> int:
    """Add a user. The password comes from a flag, NAME:PASSWORD, a prompt or stdin, or there is none."""
    name, password = arguments.name, arguments.new_user_password or ""
    if password and arguments.no_password:
        raise ConfigError("--new-user-password and --no-password: choose one")
    if not (password or arguments.no_password):
        name, colon, password = name.partition(":")
        if not name:
            raise ConfigError("the user's name is empty; give NAME or NAME:PASSWORD")
        password = password if colon else _new_password(name, arguments)
    body = {"name": name, "password": password, "options": {"no_password": arguments.no_password}}
    return _change("user/add", body, f"User {name} created", {"user": name, "created": True}, arguments)


def change_password(arguments: argparse.Namespace) -> int:
    """Change a user's password. Clients that logged in with the old one must authenticate again."""
    name = arguments.name
    body = {"name": name, "password": _new_password(name, arguments)}
    return _change("user/changepw", body, "Password updated", {"user": name, "updated": True}, arguments)


def _new_password(name: str, arguments: argparse.Namespace) -> str:
    """Prompt for a password twice, or read one line from stdin. Raises ConfigError if it is empty."""
    if arguments.interactive == "true" and sys.stdin.isatty():
        try:
            password, again = (
                getpass.getpass(f"new password for {name}: "),
                getpass.getpass("repeat the password: "),
            )
        except EOFError:
            password = again = ""
        if password != again:
            raise ConfigError("the passwords do not match")
    else:
        password = sys.stdin.readline().rstrip("\r\n")
    if not password:
        raise ConfigError(f"{name} needs a password: type it at the prompt, or pipe it to stdin")
    return password


def delete_user(arguments: argparse.Namespace) -> int:
    """Delete a user."""
    name = arguments.name
    values = {"user": name, "deleted": True}
    return _change("user/delete", {"name": name}, f"User {name} deleted", values, arguments)


def get_user(arguments: argparse.Namespace) -> int:
    """Print a user's roles, and with --detail their permissions."""
    client, name = connect(arguments), arguments.name
    roles = [str(role) for role in client.read("/v3/auth/user/get", {"name": name}).get("roles", [])]
    if not arguments.detail:
        lines = [f"User: {name}", " ".join(["Roles:", *roles])]
        print_result(Summary(lines, {"user": name, "roles": roles}), arguments)
        return Exit.OK
    granted = {role: client.read("/v3/auth/role/get", {"role": role}).get("perm", []) for role in roles}
    _show_permissions([f"User: {name}"], granted, arguments)
    return Exit.OK


def list_users(arguments: argparse.Namespace) -> int:
    """Print the names of all users."""
    names = [str(name) for name in connect(arguments).read("/v3/auth/user/list", {}).get("users", [])]
    print_result(Summary(names, [{"user": name} for name in names]), arguments)
    return Exit.OK


def grant_role(arguments: argparse.Namespace) -> int:
    """Grant a role to a user."""
    name, role = arguments.name, arguments.role
    line, values = f"Role {role} is granted to user {name}", {"user": name, "role": role, "granted": True}
    return _change("user/grant", {"user": name, "role": role}, line, values, arguments)


def revoke_role(arguments: argparse.Namespace) -> int:
    """Revoke a role from a user."""
    name, role = arguments.name, arguments.role
    line, values = f"Role {role} is revoked from user {name}", {"user": name, "role": role, "granted": False}
    return _change("user/revoke", {"name": name, "role": role}, line, values, arguments)


# ---------------------------------------------------------------- roles


def add_role(arguments: argparse.Namespace) -> int:
    """Add a role without permissions."""
    role = arguments.role
    values = {"role": role, "created": True}
    return _change("role/add", {"name": role}, f"Role {role} created", values, arguments)


def delete_role(arguments: argparse.Namespace) -> int:
    """Delete a role, which also revokes it from all users."""
    role = arguments.role
    values = {"role": role, "deleted": True}
    return _change("role/delete", {"role": role}, f"Role {role} deleted", values, arguments)


def get_role(arguments: argparse.Namespace) -> int:
    """Print a role's permissions."""
    role = arguments.role
    granted = connect(arguments).read("/v3/auth/role/get", {"role": role}).get("perm", [])
    _show_permissions([], {role: granted}, arguments)
    return Exit.OK


def list_roles(arguments: argparse.Namespace) -> int:
    """Print the names of all roles."""
    names = [str(name) for name in connect(arguments).read("/v3/auth/role/list", {}).get("roles", [])]
    print_result(Summary(names, [{"role": name} for name in names]), arguments)
    return Exit.OK


def grant_permission(arguments: argparse.Namespace) -> int:
    """Grant a role read or write permission on a key or range."""
    role, keys = arguments.role, range_fields(arguments)
    body = {"name": role, "perm": {"permType": arguments.permission.upper(), **keys}}
    values = {"role": role, "permission": arguments.permission, **_keys_json(keys)}
    return _change("role/grant", body, f"Role {role} updated", values, arguments)


def revoke_permission(arguments: argparse.Namespace) -> int:
    """Revoke a role's permission on a key or range."""
    role, keys = arguments.role, range_fields(arguments)
    what = f"{'range' if 'range_end' in keys else 'key'} {_keys_text(keys)}"
    line, values = f"Permission of {what} is revoked from role {role}", {"role": role, **_keys_json(keys)}
    return _change("role/revoke", {"role": role, **keys}, line, values, arguments)


def _show_permissions(
    lines: list[str], granted: dict[str, list[dict[str, Any]]], arguments: argparse.Namespace
) -> None:
    """Print etcdctl's paragraph for each role. The other output formats have one row per permission."""
    for role, permissions in granted.items():
        lines += [*([""] if lines else []), *_paragraph(role, permissions)]
    values = [
        {"role": role, "permission": _kind(permission).lower(), **_keys_json(permission)}
        for role, permissions in granted.items()
        for permission in permissions
    ]
    print_result(Summary(lines, values, {"range_end": _end_cell}), arguments)


def _paragraph(role: str, permissions: list[dict[str, Any]]) -> Iterator[str]:
    yield f"Role {role}"
    for kind in ("Read", "Write"):
        yield f"KV {kind}:"
        for permission in permissions:
            if kind.upper() in _kind(permission):
                yield f"\t{_keys_text(permission)}{_prefix_text(permission)}"


def _kind(permission: dict[str, Any]) -> str:
    """Return READ, WRITE or READWRITE. The JSON mapping omits READ because its enum value is 0."""
    return str(permission.get("permType", "READ"))


def _range_of(fields: dict[str, Any]) -> tuple[bytes, bytes]:
    """Return the key and the range end, which is empty for a single key."""
    return from_base64(fields.get("key", "")), from_base64(fields.get("range_end", ""))


def _keys_text(fields: dict[str, Any]) -> str:
    key, end = _range_of(fields)
    if not end:
        return os.fsdecode(key)
    return f"[{os.fsdecode(key)}, {OPEN_ENDED if end == EVERYTHING else f'{os.fsdecode(end)})'}"


def _prefix_text(fields: dict[str, Any]) -> str:
    key, end = _range_of(fields)
    return f" (prefix {os.fsdecode(key)})" if end == prefix_of(key)[1] else ""


def _keys_json(fields: dict[str, Any]) -> dict[str, Any]:
    """Return a range for JSON output, as text. ``range_end`` is "" for a single key."""
    key, end = _range_of(fields)
    return {"key": bytes_to_json(key), "range_end": bytes_to_json(end)}


def _end_cell(end: object) -> object:
    return OPEN_ENDED if end == EVERYTHING.decode() else end
