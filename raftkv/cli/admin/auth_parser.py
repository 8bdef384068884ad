"""The arguments of the verbs on users and roles."""

import argparse
from typing import Any

from raftkv.cli.kv.key_arguments import add_range
from raftkv.cli.words import CLIENT, Later, group, parent, verb

_USER = parent("name", metavar="NAME", help="the user's name")
_ROLE = parent("role", metavar="ROLE", help="the role's name")


def add_auth_verbs(verbs: Any) -> None:
    """Add ``auth``, ``user`` and ``role``."""
    _add_auth(verbs)
    _add_users(verbs)
    _add_roles(verbs)


def _add_auth(verbs: Any) -> None:
    text = "Let only users in, who show who they are, or everybody."
    actions = group(verbs, "auth", "let only users in, or everybody", text)
    text = "let only users in; there has to be one called root"
    verb(actions, "enable", text, Later("admin.auth.enable"), CLIENT, mixed=True)
    verb(actions, "disable", "let everybody in", Later("admin.auth.disable"), CLIENT, mixed=True)
    verb(actions, "status", "tell whether only users get in", Later("admin.auth.status"), CLIENT, mixed=True)


def _add_users(verbs: Any) -> None:
    users = group(verbs, "user", "add users and give them roles", "Add users and give them roles.")
    add = verb(users, "add", "add a user", Later("admin.auth.add_user"), CLIENT, mixed=True)
    text = "the password is asked for if it is left out; here ps shows it to all on this machine"
    add.add_argument("name", metavar="NAME[:PASSWORD]", help=text)
    add.add_argument("--no-password", action="store_true", help="a user who gets in with a certificate only")
    verb(users, "delete", "delete a user", Later("admin.auth.delete_user"), _USER, CLIENT, mixed=True)
    get = verb(users, "get", "print a user's roles", Later("admin.auth.get_user"), _USER, CLIENT, mixed=True)
    get.add_argument("--detail", action="store_true", help="print what these roles may do")
    verb(users, "list", "print all users", Later("admin.auth.list_users"), CLIENT, mixed=True)
    text = "give a user another password, which is asked for"
    change = verb(users, "passwd", text, Later("admin.auth.change_password"), _USER, CLIENT, mixed=True)
    for parser in (add, change):
        _add_interactive(parser)
    text = "give a user a role"
    verb(users, "grant-role", text, Later("admin.auth.grant_role"), _USER, _ROLE, CLIENT, mixed=True)
    text = "take a role from a user"
    verb(users, "revoke-role", text, Later("admin.auth.revoke_role"), _USER, _ROLE, CLIENT, mixed=True)


def _add_interactive(parser: argparse.ArgumentParser) -> None:
    text = "false: read the password from stdin, as is done where that is no terminal (default: true)"
    options: dict[str, Any] = {"nargs": "?", "const": "true", "default": "true"}
    parser.add_argument(
        "--interactive", choices=("true", "false"), metavar="true|false", help=text, **options
    )


def _add_roles(verbs: Any) -> None:
    roles = group(verbs, "role", "add roles and say what they may do", "Add roles and say what they may do.")
    verb(roles, "add", "add a role", Later("admin.auth.add_role"), _ROLE, CLIENT, mixed=True)
    verb(roles, "delete", "delete a role", Later("admin.auth.delete_role"), _ROLE, CLIENT, mixed=True)
    verb(roles, "get", "print what a role may do", Later("admin.auth.get_role"), _ROLE, CLIENT, mixed=True)
    verb(roles, "list", "print all roles", Later("admin.auth.list_roles"), CLIENT, mixed=True)
    text = "let a role read or write keys"
    grant = verb(
        roles, "grant-permission", text, Later("admin.auth.grant_permission"), _ROLE, CLIENT, mixed=True
    )
    kinds = ("read", "write", "readwrite")
    grant.add_argument(
        "permission", type=str.lower, choices=kinds, metavar="|".join(kinds), help="what it may do"
    )
    add_range(grant)
    text = "take keys from a role: a range as it was granted"
    revoke = verb(
        roles, "revoke-permission", text, Later("admin.auth.revoke_permission"), _ROLE, CLIENT, mixed=True
    )
    add_range(revoke)
