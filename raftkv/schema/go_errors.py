"""Go's error texts for invalid JSON and base64, which etcd's clients expect.

These scanners run only after Python's fast parsers have rejected the input. The JSON scanner skips each
string in one step, and gives up with a generic error after ``MAX_TOKENS`` tokens, so that a hostile body
costs little.
"""

import re
from binascii import a2b_base64, b2a_base64
from enum import Enum

# ---------------------------------------------------------------- JSON

MAX_TOKENS = 20_000
MAX_DEPTH_TEXT = "invalid character '[' exceeded max depth"
END_OF_STREAM = "unexpected EOF"
END_OF_TEXT = "unexpected end of JSON input"

_SPACE = re.compile(r"[ \t\r\n]*")
_STRING = re.compile(r'"(?>[^"\\\x00-\x1f]+|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*+')
_HEX = re.compile(r"[0-9a-fA-F]*")
_INTEGER = re.compile(r"-?(?:0|[1-9][0-9]*)")
_DIGITS = re.compile(r"[0-9]+")
_LITERALS = {"t": "true", "f": "false", "n": "null"}


class _State(Enum):
    """The scanner's state. Its value is the phrase in Go's error for an unexpected character."""

    VALUE = "looking for beginning of value"
    FIRST_ELEMENT = "looking for beginning of value "
    FIRST_KEY = "looking for beginning of object key string "
    KEY = "looking for beginning of object key string"
    COLON = "after object key"
    AFTER_VALUE = "after object key:value pair"
    AFTER_ELEMENT = "after array element"
    AFTER_ALL = "after top-level value"


_AFTER = {"{": _State.AFTER_VALUE, "[": _State.AFTER_ELEMENT}
_CLOSES = {
    (_State.FIRST_KEY, "}"),
    (_State.AFTER_VALUE, "}"),
    (_State.FIRST_ELEMENT, "]"),
    (_State.AFTER_ELEMENT, "]"),
}
_STEPS = {
    (_State.COLON, ":"): _State.VALUE,
    (_State.AFTER_VALUE, ","): _State.KEY,
    (_State.AFTER_ELEMENT, ","): _State.VALUE,
}


class _ScanError(Exception):
    """A syntax error at ``position``. ``phrase`` is Go's description of the context."""

    def __init__(self, position: int, phrase: str, *, inside: bool = True) -> None:
        super().__init__(position, phrase)
        self.position = position
        self.phrase = phrase
        self.inside = inside


def stream_error(data: bytes) -> str | None:
    """Return Go's error for the first JSON value in ``data``, or None. Anything after it is ignored."""
    return _error(data, whole=False)


def text_error(data: bytes) -> str | None:
    """Return Go's error for ``data`` parsed as exactly one JSON value, or None."""
    return _error(data, whole=True)


def _error(data: bytes, *, whole: bool) -> str | None:
    # one character per byte, because Go's parser reports the offending byte
    text = data.decode("latin-1")
    try:
        _scan(text, whole=whole)
    except _ScanError as fault:
        if fault.position < len(text):
            return f"invalid character {_quote(text[fault.position])} {fault.phrase.rstrip()}"
        if not whole:
            return END_OF_STREAM
        return f"invalid character ' ' {fault.phrase}" if fault.inside else END_OF_TEXT
    return None


def _scan(text: str, *, whole: bool) -> None:
    state, position = _State.VALUE, 0
    stack: list[str] = []
    for _ in range(MAX_TOKENS):
        position = _end(_SPACE, text, position)
        if state is _State.AFTER_ALL and (not whole or position == len(text)):
            return
        if position == len(text):
            raise _ScanError(position, state.value, inside=False)
        char = text[position]
        if (state, char) in _CLOSES:
            stack.pop()
            state, position = _after(stack), position + 1
        elif (state, char) in _STEPS:
            state, position = _STEPS[state, char], position + 1
        elif state in (_State.VALUE, _State.FIRST_ELEMENT):
            state, position = _value(text, position, stack, state)
        elif state in (_State.KEY, _State.FIRST_KEY) and char == '"':
            state, position = _State.COLON, _string(text, position)
        else:
            raise _ScanError(position, state.value)
    raise _ScanError(position, "in a value with too many parts")


def _after(stack: list[str]) -> _State:
    return _AFTER[stack[-1]] if stack else _State.AFTER_ALL


def _value(text: str, position: int, stack: list[str], state: _State) -> tuple[_State, int]:
    char = text[position]
    if char in "{[":
        stack.append(char)
        return (_State.FIRST_KEY if char == "{" else _State.FIRST_ELEMENT), position + 1
    if char == '"':
        return _after(stack), _string(text, position)
    if char in _LITERALS:
        return _after(stack), _literal(text, position, _LITERALS[char])
    if char == "-" or char in "0123456789":
        return _after(stack), _number(text, position)
    raise _ScanError(position, state.value)


def _string(text: str, position: int) -> int:
    end = _end(_STRING, text, position)
    if end == len(text):
        raise _ScanError(end, "", inside=False)
    if text[end] == '"':
        return end + 1
    if text[end] != "\\":
        raise _ScanError(end, "in string literal")
    if text[end + 1 : end + 2] != "u":
        raise _ScanError(end + 1, "in string escape code")
    raise _ScanError(_end(_HEX, text, end + 2), "in \\u hexadecimal character escape")


def _literal(text: str, position: int, word: str) -> int:
    for offset, expected in enumerate(word):
        if text[position + offset : position + offset + 1] != expected:
            raise _ScanError(position + offset, f"in literal {word} (expecting '{expected}')")
    return position + len(word)


def _number(text: str, position: int) -> int:
    match = _INTEGER.match(text, position)
    if match is None:
        raise _ScanError(position + 1, "in numeric literal")
    end = match.end()
    if text[end : end + 1] == ".":
        end = _digits(text, end + 1, "after decimal point in numeric literal")
    if text[end : end + 1] in ("e", "E"):
        sign = 1 if text[end + 1 : end + 2] in ("+", "-") else 0
        end = _digits(text, end + 1 + sign, "in exponent of numeric literal")
    return end


def _digits(text: str, position: int, phrase: str) -> int:
    match = _DIGITS.match(text, position)
    if match is None:
        raise _ScanError(position, phrase)
    return match.end()


def _end(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return position if match is None else match.end()


_ESCAPES = {
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
    "\\": "\\\\",
}


def _quote(char: str) -> str:
    """Quote one byte as Go's parser does."""
    if char == "'":
        return "'\\''"
    if char in _ESCAPES:
        return f"'{_ESCAPES[char]}'"
    if char < " ":
        return f"'\\x{ord(char):02x}'"
    if "\x7f" <= char <= "\xa0" or char == "\xad":
        return f"'\\u{ord(char):04x}'"
    return f"'{char}'"


# ---------------------------------------------------------------- base64

_WHOLE_QUANTA = re.compile(rb"(?:[A-Za-z0-9+/]{4})*")
_FROM_URL_SAFE = bytes.maketrans(b"-_", b"+/")
_ALPHABET = frozenset(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/")


class IllegalBase64(ValueError):
    """Invalid base64. The message is Go's, and gives the offset of the error."""

    def __init__(self, offset: int) -> None:
        super().__init__(f"illegal base64 data at input byte {offset}")


def decode_base64(text: str) -> bytes:
    """Decode base64 in the standard or the URL-safe alphabet, with or without padding. Newlines are ignored.

    Without padding, the spare bits must be zero, as every encoder leaves them. Otherwise most plain words,
    such as "bar", would pass for base64. Raises IllegalBase64.
    """
    try:
        return a2b_base64(text, strict_mode=True)
    except ValueError:
        return _decode_other_forms(text)


def _decode_other_forms(text: str) -> bytes:
    data = text.encode("utf-8", "replace").replace(b"\r", b"").replace(b"\n", b"")
    standard = data if b"+" in data or b"/" in data else data.translate(_FROM_URL_SAFE)
    padding = b"" if b"=" in data else b"=" * (-len(data) % 4)
    try:
        decoded = a2b_base64(standard + padding, strict_mode=True)
    except ValueError:
        raise IllegalBase64(_error_offset(data)) from None
    if padding and b2a_base64(decoded, newline=False) != standard + padding:
        raise IllegalBase64(_error_offset(data))
    return decoded


def _error_offset(data: bytes) -> int:
    """Return the offset that Go reports: the invalid character, or the start of an incomplete quantum."""
    match = _WHOLE_QUANTA.match(data)
    start = match.end() if match else 0
    for position in range(start, min(start + 4, len(data))):
        if data[position] == ord("="):
            return _padding_error_offset(data, start, position)
        if data[position] not in _ALPHABET:
            return position
    return start


def _padding_error_offset(data: bytes, start: int, position: int) -> int:
    if position - start < 2:
        return position
    if position - start == 3:
        return position + 1
    if position + 1 == len(data):
        return len(data)
    return position if data[position + 1] != ord("=") else position + 2
