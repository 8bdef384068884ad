"""Signed tokens (JWT, RFC 7519) with etcd's claims and ``--auth-token`` options.

Members need not remember these tokens: each states its user, its expiry time and the auth revision. Any
change to the auth store invalidates all older tokens, and clients then log in again.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

lazy from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
lazy from cryptography.x509 import load_pem_x509_certificate

from raftkv.errors import ConfigError, InvalidAuthToken, TokensNotMadeHere
from raftkv.platform.console import pip_install
from raftkv.server.auth.tokens import Grant
from raftkv.server.state.auth.store import Principal
from raftkv.text.durations import parse_duration

SIMPLE: Final = "simple"
METHODS: Final = (
    *(f"{family}{bits}" for family in ("RS", "PS", "ES", "HS") for bits in (256, 384, 512)),
    "EdDSA",
)
DEFAULT_TTL: Final = "5m"

BLANK_BYTES: Final = b" \t\r\n\0\xef\xbb\xbf\xff\xfe"
"""The bytes of white space and byte order marks, in UTF-8 and UTF-16."""

SIGNATURE_ONLY: Final[Any] = {
    f"verify_{claim}": False for claim in ("exp", "nbf", "iat", "aud", "iss", "sub", "jti")
}
"""PyJWT verifies only the signature. Times are checked with our own clock; etcd checks no other claim."""

MAX_CACHED_TOKENS: Final = 10_000
"""Verified tokens to cache, since verifying one costs as much as a put. A full cache is cleared."""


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


def has_blank_secret(options: JwtOptions) -> bool:
    """Return whether the secret of an HS method is only white space, as ``echo $UNSET`` writes it."""
    try:
        secret = Path(options.private).read_bytes() if options.method.startswith("HS") else None
    except OSError:
        return False
    return secret is not None and not secret.strip(BLANK_BYTES)


class JwtTokens:
    """The JWT implementation of ``Tokens``. ``now`` returns Unix time in seconds."""

    is_replicated = False

    def __init__(self, options: JwtOptions, now: Callable[[], float]) -> None:
        """Read the keys. Raises ConfigError."""
        try:
            import jwt  # noqa: PLC0415 - it may be missing
        except ImportError:
            raise ConfigError(
                f"--auth-token jwt needs PyJWT; install it with: {pip_install('raftkv[jwt]')}"
            ) from None
        self._jwt = jwt
        self._options = options
        self._now = now
        private, public = self._read_keys()
        self._private = None if private is None else jwt.Key.load(private, options.method)
        self._public = jwt.Key.load(public, options.method)
        self._cache: dict[str, tuple[Principal, float]] = {}

    async def make(self, user: str, revision: int, grant: Grant) -> str:
        """See ``Tokens``. Raises TokensNotMadeHere without a private key."""
        if self._private is None:
            raise TokensNotMadeHere
        expires_at = int(self._now() + self._options.ttl)
        claims = {"username": user, "revision": revision, "exp": expires_at}
        return self._jwt.encode(claims, self._private, self._options.method)

    def principal_of(self, token: str, revision: int) -> Principal:
        """See ``Tokens``. The principal has the token's own revision; the auth store rejects an old one."""
        known = self._cache.get(token)
        if known is None:
            known = self._read(token)
            if len(self._cache) >= MAX_CACHED_TOKENS:
                self._cache.clear()
            self._cache[token] = known
        principal, expires_at = known
        if expires_at <= self._now():
            raise InvalidAuthToken
        return principal

    def is_not_yet_applied(self, token: str, revision: int) -> bool:
        """See ``Tokens``. This member would judge a JWT of a later revision by older users and roles."""
        try:
            return self.principal_of(token, revision).revision > revision
        except InvalidAuthToken:
            return False

    def tick(self) -> None:
        """See ``Tokens``: a JWT carries its own expiry time."""

    def _read(self, token: str) -> tuple[Principal, float]:
        """Verify a token and return its principal and expiry time. Raises InvalidAuthToken."""
        try:
            claims = self._jwt.decode(
                token, self._public, algorithms=[self._options.method], options=SIGNATURE_ONLY
            )
        except self._jwt.PyJWTError, ValueError, RecursionError:  # RecursionError: a deeply nested header
            raise InvalidAuthToken from None
        match claims:
            case {"username": str(user), "revision": int(revision)} if revision > 0:
                expires_at, not_before = claims.get("exp", float("inf")), claims.get("nbf", 0)
                if (
                    isinstance(expires_at, int | float)
                    and isinstance(not_before, int | float)
                    and not_before <= self._now()
                ):
                    return Principal(user, revision), expires_at
        raise InvalidAuthToken

    def _read_keys(self) -> tuple[Any, Any]:
        """Return the signing key, or None if there is none, and the verification key."""
        method, public, private, _ = self._options
        try:
            algorithm = self._jwt.get_algorithm_by_name(method)
        except NotImplementedError:
            raise ConfigError(
                f"--auth-token: {method} needs an extra package: {pip_install('raftkv[jwt]')}"
            ) from None
        keys = {name: self._read_key(algorithm, name, path) for name, path in _given(public, private)}
        private_key, public_key = keys.get("priv-key"), keys.get("pub-key")
        if method.startswith("HS"):
            return private_key, private_key
        own = None if private_key is None else private_key.public_key()
        if own is not None and public_key is not None and own != public_key:
            raise ConfigError("--auth-token: pub-key does not match priv-key")
        return private_key, own or public_key

    def _read_key(self, algorithm: Any, name: str, path: str) -> Any:
        try:
            data = Path(path).read_bytes()
            if not data:
                raise ConfigError(f"--auth-token: {name} {path} is empty: write the key into it")
            key = algorithm.prepare_key(_public_key_in(data) if name == "pub-key" else data)
        except OSError as error:
            raise ConfigError(f"--auth-token: {name} {path}: {error.strerror or error}") from error
        except (self._jwt.PyJWTError, ValueError, TypeError) as error:
            raise ConfigError(
                f"--auth-token: {name} {path} is not a key for {self._options.method}"
            ) from error
        is_private = isinstance(key, bytes) or hasattr(key, "public_key")
        if is_private is not (name == "priv-key"):
            raise ConfigError(f"--auth-token: {path} is not a {name}")
        return key


def _public_key_in(pem: bytes) -> bytes:
    """Return the public key of a certificate, which etcd accepts as ``pub-key``; other PEM is unchanged."""
    if b"-----BEGIN CERTIFICATE-----" not in pem:
        return pem
    key = load_pem_x509_certificate(pem).public_key()
    return key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


def _given(public: str, private: str) -> list[tuple[str, str]]:
    return [(name, path) for name, path in (("pub-key", public), ("priv-key", private)) if path]
