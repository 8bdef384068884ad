"""What ``--auth-token`` says: simple tokens, or signed ones with etcd's options."""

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
    """What ``--auth-token jwt,...`` says: files of keys, and the seconds that a token lives."""

    method: str
    public: str
    private: str
    ttl: float


def options_of(text: str) -> JwtOptions | None:
    """Read ``--auth-token``; None for simple tokens. Raises ConfigError."""
    kind, *parts = text.split(",")
    if kind == SIMPLE and not parts:
        return None
    if kind != "jwt":
        raise ConfigError(f"--auth-token {text!r}: use simple, or jwt,sign-method=...,priv-key=FILE,...")
    given = dict.fromkeys(("sign-method", "pub-key", "priv-key"), "") | {"ttl": DEFAULT_TTL}
    for part in parts:
        name, equals, value = part.partition("=")
        if name not in given or not equals:
            raise ConfigError(f"--auth-token: {part!r} is none of {', '.join(given)} with =VALUE")
        given[name] = value
    method, public, private, ttl = given.values()
    if method not in METHODS:
        raise ConfigError(f"--auth-token: sign-method {method!r} is none of {', '.join(METHODS)}")
    if not (private or (public and not method.startswith("HS"))):
        raise ConfigError("--auth-token jwt needs priv-key=FILE, or pub-key=FILE to take others' tokens only")
    seconds = parse_duration(ttl)
    if not seconds:
        raise ConfigError(f"--auth-token: ttl {ttl!r}: use a duration such as 5m")
    return JwtOptions(method, public, private, seconds)
