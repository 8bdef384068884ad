"""JWT tokens: which are accepted, and validation of their options and keys."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from raftkv.errors import ConfigError, InvalidAuthToken, TokensNotMadeHere
from raftkv.server.auth.jwt import JwtTokens, parse_token_options
from raftkv.server.config import Config
from raftkv.server.state.auth.store import Principal

NOW = 1_000_000.0
MAKERS: dict[str, Callable[[], Any]] = {
    "rsa": lambda: rsa.generate_private_key(65537, 2048),
    "ec": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ed": ed25519.Ed25519PrivateKey.generate,
}


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A directory with a key pair of each kind, and a shared secret."""
    directory = tmp_path_factory.mktemp("keys")
    for name, make in MAKERS.items():
        key = make()
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (directory / f"{name}.key").write_bytes(private)
        (directory / f"{name}.pub").write_bytes(public)
    (directory / "secret").write_bytes(b"s" * 64 + b"\n")
    return directory


def tokens(flag: str, now: Callable[[], float] = lambda: NOW) -> JwtTokens:
    options = parse_token_options(flag)
    assert options is not None
    return JwtTokens(options, now)


async def no_grant(principal: Principal) -> str:
    raise AssertionError("a JWT is not replicated")


@pytest.mark.parametrize(
    ("method", "name"),
    [("RS256", "rsa"), ("PS512", "rsa"), ("ES256", "ec"), ("EdDSA", "ed"), ("HS256", "")],
)
async def test_a_token_is_accepted_by_every_key_holder_until_it_expires(
    keys: Path, method: str, name: str
) -> None:
    time = [NOW]
    private = keys / (f"{name}.key" if name else "secret")
    flag = f"jwt,sign-method={method},priv-key={private},ttl=1m"
    token = await tokens(flag).make("ann", 7, no_grant)
    verify_flag = f"jwt,sign-method={method},pub-key={keys / name}.pub" if name else flag
    other = tokens(verify_flag, lambda: time[0])
    assert other.principal_of(token, 9) == Principal("ann", 7)
    time[0] += 59
    assert other.principal_of(token, 9) == Principal("ann", 7)
    time[0] += 1
    for _ in range(2):
        with pytest.raises(InvalidAuthToken):
            other.principal_of(token, 9)
    if name:
        with pytest.raises(TokensNotMadeHere):
            await other.make("ann", 7, no_grant)


GOOD = {"username": "root", "revision": 7, "exp": NOW + 1}


@pytest.mark.parametrize(
    "claims",
    [
        {},
        GOOD | {"exp": NOW},
        GOOD | {"exp": "never"},
        GOOD | {"nbf": NOW + 1},
        GOOD | {"username": 1},
        GOOD | {"revision": "7"},
        GOOD | {"username": "\0member", "revision": 0},  # the members' own principal
    ],
    ids=str,
)
def test_invalid_claims_are_rejected(keys: Path, claims: dict[str, Any]) -> None:
    secret = (keys / "secret").read_bytes()
    provider = tokens(f"jwt,sign-method=HS256,priv-key={keys / 'secret'}")
    assert provider.principal_of(jwt.encode(GOOD, jwt.Key.load(secret, "HS256")), 7) == Principal("root", 7)
    with pytest.raises(InvalidAuthToken):
        provider.principal_of(jwt.encode(claims, jwt.Key.load(secret, "HS256")), 7)


@pytest.mark.parametrize("padding", ["!" * 40_000, "=" * 40_001, " " * 40_000], ids=["!", "=", "space"])
def test_a_padded_token_is_rejected(keys: Path, padding: str) -> None:
    """Otherwise any user could fill the cache with long variants of one valid token."""
    provider = tokens(f"jwt,sign-method=HS256,priv-key={keys / 'secret'}")
    token = jwt.encode(GOOD, jwt.Key.load((keys / "secret").read_bytes(), "HS256"))
    assert provider.principal_of(token, 7) == Principal("root", 7)
    with pytest.raises(InvalidAuthToken):
        provider.principal_of(token + padding, 7)


def test_tokens_with_another_method_or_key_are_rejected(keys: Path) -> None:
    provider = tokens(f"jwt,sign-method=RS256,priv-key={keys / 'rsa.key'}")
    pss = (keys / "rsa.key").read_bytes()
    brackets = jwt.utils.base64url_encode(b"[" * 40_000).decode()
    for token in (
        jwt.encode(GOOD, None, "none"),  # type: ignore[arg-type]
        jwt.encode(GOOD, jwt.Key.load(b"s" * 64, "HS256")),
        jwt.encode(GOOD, jwt.Key.load(pss, "PS256")),
        jwt.encode(GOOD, jwt.Key.load(MAKERS["rsa"](), "RS256")),
        jwt.encode(GOOD, jwt.Key.load(pss, "RS256"))[:-4] + "AAAA",
        f"{brackets}.{brackets}.AAAA",
        "x.1",
        "é.é.é",
    ):
        with pytest.raises(InvalidAuthToken):
            provider.principal_of(token, 7)


@pytest.mark.parametrize(
    ("flag", "reason"),
    [
        ("basic", "use simple, or jwt"),
        ("jwt", "sign-method '' is not"),
        ("jwt,sign-method=none,priv-key=x", "sign-method 'none'"),
        ("jwt,sign-method=RS256", "needs priv-key"),
        ("jwt,sign-method=HS256,pub-key=x", "needs priv-key"),
        ("jwt,sign-method=RS256,priv-key=x,ttl=soon", "use a duration"),
        ("jwt,key=x", "'key=x' is not"),
    ],
)
def test_invalid_options_are_rejected_by_the_configuration(flag: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        Config(auth_token=flag)


@pytest.mark.parametrize(
    ("flag", "reason"),
    [
        ("jwt,sign-method=RS256,priv-key={keys}/none", "No such file"),
        ("jwt,sign-method=RS256,priv-key={keys}/ec.key", "is not a key for RS256"),
        ("jwt,sign-method=RS256,priv-key={keys}/rsa.pub", "is not a priv-key"),
        ("jwt,sign-method=RS256,pub-key={keys}/rsa.key", "is not a pub-key"),
        ("jwt,sign-method=RS256,priv-key={keys}/rsa.key,pub-key={keys}/other.pub", "does not match priv-key"),
    ],
)
def test_missing_or_mismatched_keys_are_rejected(keys: Path, flag: str, reason: str) -> None:
    other = MAKERS["rsa"]().public_key()
    (keys / "other.pub").write_bytes(other.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    with pytest.raises(ConfigError, match=reason):
        tokens(flag.format(keys=keys))


def test_an_empty_secret_is_rejected_whatever_pyjwt_thinks_of_it(tmp_path, monkeypatch):
    monkeypatch.setattr(jwt.algorithms.HMACAlgorithm, "prepare_key", lambda _, key: key)
    (tmp_path / "key").touch()
    with pytest.raises(ConfigError, match=r"priv-key .* is empty"):
        tokens(f"jwt,sign-method=HS256,priv-key={tmp_path / 'key'}")
