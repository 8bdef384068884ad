"""Signed tokens (JWT, RFC 7519) with etcd's claims and ``--auth-token`` options.

Members need not remember these tokens: each states its user, its expiry time and the auth revision. Any
change to the auth store invalidates all older tokens, and clients then log in again.
"""

from typing import Final, NamedTuple

from raftkv.errors import ConfigError
from raftkv.text.durations import parse_duration

SIMPLE: Final = "simple"
METHODS: Final = (
    *(f"{family}{bits}" for family in ("RS", "PS", "ES", "HS") for bits in (256, 384, 512)),
    "EdDSA",
)
DEFAULT_TTL: Final = "5m"


class JwtOptions(NamedTuple):
    """The options of ``--auth-token jwt,...``: signing method, key files and token TTL in seconds."""

    method: str
    public: str
    private: str
    ttl: float


def parse_token_options(text: str) -> JwtOptions | None:
    """Parse ``--auth-token``. Return None for simple tokens. Raises ConfigError."""
    kind, *parts = text.split(",")
    if kind == SIMPLE and not parts:
        return None
    if kind != "jwt":
        raise ConfigError(f"--auth-token {text!r}: use simple, or jwt,sign-method=...,priv-key=FILE,...")
    given = dict.fromkeys(("sign-method", "pub-key", "priv-key"), "") | {"ttl": DEFAULT_TTL}
    for part in parts:
        name, equals, value = part.partition("=")
        if name not in given or not equals:
            raise ConfigError(f"--auth-token: {part!r} is not NAME=VALUE with one of {', '.join(given)}")
        given[name] = value
    method, public, private, ttl = given.values()
    if method not in METHODS:
        raise ConfigError(f"--auth-token: sign-method {method!r} is not one of {', '.join(METHODS)}")
    if not (private or (public and not method.startswith("HS"))):
        raise ConfigError("--auth-token jwt needs priv-key=FILE, or pub-key=FILE to only verify tokens")
    seconds = parse_duration(ttl)
    if not seconds:
        raise ConfigError(f"--auth-token: ttl {ttl!r}: use a duration such as 5m")
    return JwtOptions(method, public, private, seconds)
