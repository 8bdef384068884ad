"""Reader for the part of EDN, Clojure's data notation, that recorded histories use.

nil, booleans, numbers, strings and characters become Python values. A keyword becomes a ``Keyword``, and a
symbol or regex a string. Vectors, lists and sets become tuples (a set is sorted by its text), and maps become
dicts. The tag of a tagged value is dropped, as is the namespace of a map (``#:db{:id 1}``).
"""

import re
from collections.abc import Iterator
from typing import Any

_TOKEN = re.compile(
    r"""(?P<space>(?:[\s,]+|;[^\n]*)+)
    |(?P<string>"(?:[^"\\]|\\.)*")
    |(?P<regex>\#"(?:[^"\\]|\\.)*")
    |(?P<open>\#\{|\#\(|[(\[{])
    |(?P<close>[)\]}])
    |(?P<discard>\#_)
    |(?P<tag>\#:{0,2}[A-Za-z][\w.*+!?$%&=<>/-]*)
    |(?P<char>\\(?:newline|space|tab|return|u[0-9a-fA-F]{4}|\S))
    |(?P<atom>[^\s,;"()\[\]{}\\]+)""",
    re.VERBOSE | re.DOTALL,
)
_CLOSING = {"(": ")", "[": "]", "{": "}", "#{": "}", "#(": ")"}
_NAMED = {"nil": None, "true": True, "false": False}
_CHARACTERS = {"newline": "\n", "space": " ", "tab": "\t", "return": "\r"}
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f"}
_NUMBER = re.compile(r"[+-]?(\d+N?|\d+(\.\d*)?([eE][+-]?\d+)?M?)")
_MAX_DEPTH = 100


class EdnError(ValueError):
    """The text is not valid EDN. ``line`` counts from 1."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(reason)
        self.line = line


class Keyword(str):
    """A keyword, including its colon. It has its own type because a string may also start with a colon."""

    __slots__ = ()


class Reader:
    """Reader for a sequence of EDN values."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._line = 1

    def values(self, outer: str | None = None) -> Iterator[tuple[int, Any]]:
        """Yield each value with the line where it starts. Raises ``EdnError``.

        ``outer`` is the bracket that must close a collection whose opening has already been read.
        """
        while (token := self._next()) is not None:
            kind, text = token
            if kind == "close" and text == outer:
                outer = None
            elif kind == "discard":  # #_ comments out the next value
                self._read(self._expect(), depth=0)
            else:
                yield self._line, self._read(token, depth=0)
        if outer is not None:
            raise EdnError(self._line, f"the text ends before {outer!r}")

    def items(self) -> Iterator[tuple[int, Any]]:
        """Like ``values``, but if the text is one vector or list, yield its elements."""
        start = self._at, self._line
        match self._next():
            case "open", "[" | "(" as opening:
                return self.values(outer=_CLOSING[opening])
        self._at, self._line = start  # put the token back
        return self.values()

    def _next(self) -> tuple[str, str] | None:
        """Consume a token, and return its kind (a group of ``_TOKEN``) and text, or None at the end."""
        while self._at < len(self._text):
            found = _TOKEN.match(self._text, self._at)
            if found is None:
                raise EdnError(self._line, f"cannot read {self._text[self._at : self._at + 20]!r}")
            kind, text = str(found.lastgroup), found[0]
            self._at = found.end()
            if kind in ("space", "string", "regex"):
                self._line += text.count("\n")
            if kind != "space":
                return kind, text
        return None

    def _expect(self) -> tuple[str, str]:
        token = self._next()
        if token is None:
            raise EdnError(self._line, "the text ends inside a value")
        return token

    def _read(self, token: tuple[str, str], depth: int) -> Any:
        """Read the value that starts with ``token``."""
        kind, text = token
        if kind == "tag":
            return self._read(self._expect(), depth)
        if kind == "open":
            if depth >= _MAX_DEPTH:
                raise EdnError(self._line, f"values nest deeper than {_MAX_DEPTH}")
            return self._collection(text, self._members(_CLOSING[text], depth + 1))
        if kind == "string":
            return re.sub(r"\\(u[0-9a-fA-F]{4}|.)", _unescape, text[1:-1], flags=re.DOTALL)
        if kind == "regex":
            return text[2:-1]
        if kind == "atom":
            return self._atom(text)
        if kind == "char":
            return _character(text.removeprefix("\\"))
        raise EdnError(self._line, f"unexpected {text!r}")

    def _atom(self, text: str) -> Any:
        """Read nil, a boolean, a keyword, a symbol or a number. The suffixes N and M mark big numbers."""
        if text in _NAMED:
            return _NAMED[text]
        if not _NUMBER.fullmatch(text):
            return Keyword(text) if text[0] == ":" else text
        digits = text.rstrip("NM")
        try:
            return int(digits) if digits.lstrip("+-").isdigit() else float(digits)
        except ValueError:  # Python limits the digits of an integer
            raise EdnError(self._line, f"a number of {len(digits)} digits") from None

    def _members(self, closing: str, depth: int) -> list[Any]:
        """Read the values up to a closing bracket."""
        members = []
        while (token := self._expect()) != ("close", closing):
            kind, _text = token
            if kind == "discard":
                self._read(self._expect(), depth)
            else:
                members.append(self._read(token, depth))
        return members

    def _collection(self, opening: str, members: list[Any]) -> Any:
        """Make a set, a list or vector, or a map, whose members are keys and values in turn."""
        if opening == "#{":
            return tuple(sorted(members, key=repr))
        if opening != "{":
            return tuple(members)
        if len(members) % 2:
            raise EdnError(self._line, "a map has a key without a value")
        try:
            return dict(zip(members[::2], members[1::2], strict=True))
        except TypeError:
            raise EdnError(self._line, "a map is the key of a map") from None


def _character(name: str) -> str:
    """Return the character that is written with a backslash and this name: "a", "newline" or "u00e9"."""
    if name in _CHARACTERS:
        return _CHARACTERS[name]
    return name if len(name) == 1 else chr(int(name.removeprefix("u"), 16))


def _unescape(found: re.Match[str]) -> str:
    """Return the character for an escape in a string: one letter, or "u" and four hexadecimal digits."""
    code = found[1]
    return _ESCAPES.get(code, code) if len(code) == 1 else _character(code)
