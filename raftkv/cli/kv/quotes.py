import os
import re
import sys

from raftkv.errors import ConfigError

_LETTERS = {b"a": 7, b"b": 8, b"f": 12, b"n": 10, b"r": 13, b"t": 9, b"v": 11, b"\\": 92, b'"': 34, b"'": 39}
_ESCAPES = {number: f"\\{letter.decode()}" for letter, number in _LETTERS.items() if letter != b"'"}
_ESCAPED = rb"(?s)\\(?:x([0-9a-fA-F]{2})|([0-7]{3})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|(.?))"
QUOTED = r'"(?:[^"\\]|\\.)*"'
"""Pattern for a double-quoted string."""

_WORD = rf"{QUOTED}|'[^']*'|[^'\"\s]\S*"


class Quoted:
    """Bytes that ``str`` formats as a double-quoted Go string, as in etcdctl's ``fields`` format."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def __str__(self) -> str:
        return f'"{"".join(map(_escaped, self._data.decode("utf-8", "surrogateescape")))}"'


def _escaped(letter: str) -> str:
    number = ord(letter)
    if number in _ESCAPES:
        return _ESCAPES[number]
    if 0xDC80 <= number <= 0xDCFF:  # a byte that is not valid UTF-8
        return f"\\x{number - 0xDC00:02x}"
    if letter.isprintable():
        return letter
    if number < 0x80:
        return f"\\x{number:02x}"
    return f"\\u{number:04x}" if number < 0x10000 else f"\\U{number:08x}"


def unquoted(word: str) -> str:
    """Remove a word's quotes, if any, and expand Go's escapes in double quotes. Raises ConfigError."""
    if word[:1] == "'":
        return word[1:-1]
    if word[:1] != '"':
        return word
    return os.fsdecode(re.sub(_ESCAPED, _meant, os.fsencode(word[1:-1])))


def _meant(escape: re.Match[bytes]) -> bytes:
    for group, base in ((1, 16), (2, 8)):
        if escape[group] and int(escape[group], base) < 256:
            return bytes([int(escape[group], base)])
    if (code := escape[3] or escape[4]) and int(code, 16) <= sys.maxunicode:
        return chr(int(code, 16)).encode("utf-8", "replace")
    if escape[5] in _LETTERS:
        return bytes([_LETTERS[escape[5]]])
    raise ConfigError(f"{os.fsdecode(escape[0])} is not a valid escape; write a backslash as \\\\")


def words_of(line: str) -> list[str]:
    """Split a line at whitespace outside quotes, and unquote each word. Raises ConfigError."""
    return [unquoted(word) for word in re.findall(_WORD, line)]
