"""The token without which nobody can order faults: where it comes from, and how it is compared."""

import hmac
import os
import stat
from hashlib import sha256
from typing import Final

from raftkv.errors import ConfigError

MIN_TOKEN_CHARS: Final = 16
MAX_TOKEN_CHARS: Final = 256
MAX_TOKEN_FILE_BYTES: Final = 4096
TOKEN_VARIABLE: Final = "RAFTKV_CHAOS_TOKEN"


class Token:
    """The fault-injection token. Only its digest and the name of its ``source`` are kept."""

    def __init__(self, text: str, source: str) -> None:
        """Validate a token. Raises ConfigError, whose message does not contain the token."""
        matches = (
            MIN_TOKEN_CHARS <= len(text) <= MAX_TOKEN_CHARS
            and text.isascii()
            and text.isprintable()
            and " " not in text
        )
        if not matches:
            raise ConfigError(
                f"{source}: a token must have {MIN_TOKEN_CHARS} to {MAX_TOKEN_CHARS} printable characters without spaces; "
                f"generate one with: python -c 'import secrets; print(secrets.token_hex(16))'"
            )
        self.source = source
        self._digest = sha256(text.encode()).digest()

    def matches(self, header: str) -> bool:
        """Return whether an Authorization header carries this token, comparing in constant time."""
        scheme, _, given = header.partition(" ")
        digest = sha256(given.encode("utf-8", "surrogateescape")).digest()
        return hmac.compare_digest(digest, self._digest) and scheme.lower() == "bearer"


def read_token(path: str, given: str) -> Token:
    """Return the token from the file at ``path`` or from the environment (``given``). Raises ConfigError."""
    if path and given:
        raise ConfigError(f"--chaos-token-file is given and {TOKEN_VARIABLE} is set; use one of them")
    if path:
        return Token(_read_private_file(path), f"--chaos-token-file {path}")
    if given:
        return Token(given, TOKEN_VARIABLE)
    raise ConfigError(f"--chaos needs a token: give --chaos-token-file FILE, or set {TOKEN_VARIABLE}")


def _read_private_file(path: str) -> str:
    """Read a file that must belong to this user and be inaccessible to all others."""
    flag = f"--chaos-token-file {path}"
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            state = os.fstat(descriptor)
            if not stat.S_ISREG(state.st_mode):
                raise ConfigError(f"{flag}: not a regular file")
            if state.st_uid != os.geteuid():
                raise ConfigError(f"{flag}: the file belongs to another user; use one that you own")
            if state.st_mode & (stat.S_IRWXG | stat.S_IRWXO):
                raise ConfigError(f"{flag}: other users can read or write the file; run: chmod 600 {path}")
            content = os.read(descriptor, MAX_TOKEN_FILE_BYTES)
        finally:
            os.close(descriptor)
    except OSError as error:
        raise ConfigError(f"{flag}: {error.strerror or error}") from error
    return content.decode("utf-8", "replace").strip()
