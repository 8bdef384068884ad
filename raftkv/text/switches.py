"""Parser for boolean flag values, in the spellings of Go's ``strconv.ParseBool``."""

_VALUES = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


def parse_switch(text: str) -> bool | None:
    """Return the value that ``text`` spells, or None if it is not a boolean."""
    return _VALUES.get(text)
