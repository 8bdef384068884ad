"""Parser for durations as people type them: ``60``, ``60s``, ``2min``, ``1m30s``, ``1 hour 30 minutes``."""

import math
import re

_SECOND = 10**9
_NANOSECONDS = {
    name: size
    for size, names in (
        (1, "ns nsec nanosecond nanoseconds"),
        (10**3, "us \u00b5s \u03bcs usec microsecond microseconds"),
        (10**6, "ms msec msecs millis millisecond milliseconds"),
        (_SECOND, "s sec secs second seconds"),
        (60 * _SECOND, "m min mins minute minutes"),
        (3600 * _SECOND, "h hr hrs hour hours"),
        (86400 * _SECOND, "d day days"),
    )
    for name in names.split()
}
_NUMBER = r"(?>\d[\d_]*+\.?+\d*+|\.\d++)(?>e[+-]?\d++)?+"
_UNIT = r"[^\W\d_]*+"
_SEPARATOR = r"[\s,]*+(?>and\s++)?+"
_PART = rf"({_NUMBER})\s*+({_UNIT}){_SEPARATOR}"
"""One number with its unit, such as ``1.5 hours and``. It never backtracks, so a long text is cheap."""


def parse_duration(text: str, unit: str = "s", *, bare: str = "", signed: bool = False) -> float | None:
    """Return a duration as a number of ``unit``, or None if the text is not a duration.

    A bare number has the unit ``bare``, by default ``unit``. After minutes it is seconds (``1m30``); after
    another unit it is ambiguous, and refused. A negative duration is refused unless ``signed`` is set.
    """
    text = text.strip().lower()
    negative = text.startswith("-")
    body = text[1:] if text.startswith(("+", "-")) else text
    if (negative and not signed) or not re.fullmatch(f"(?>{_PART})++", body):
        return None
    parts = [(number, _NANOSECONDS.get(name) if name else 0) for number, name in re.findall(_PART, body)]
    wanted = _NANOSECONDS[unit]
    if parts[-1][1] == 0 and (len(parts) == 1 or parts[-2][1] == _NANOSECONDS["m"]):
        parts[-1] = (parts[-1][0], _NANOSECONDS[bare or unit] if len(parts) == 1 else _SECOND)
    total = 0.0
    for number, size in parts:
        if not size:
            return None
        try:
            total += float(number) if size == wanted else float(number) * size / wanted
        except ValueError:  # a misplaced underscore
            return None
    if not math.isfinite(total):
        return None
    return -total if negative else total


def parse_wait(text: str) -> float | None:
    """Return a signed duration in seconds, which may be ``inf``, or None if the text is not one."""
    is_infinite = re.fullmatch("[-+]?inf(inity)?", text, re.IGNORECASE | re.ASCII)
    return float(text) if is_infinite else parse_duration(text, signed=True)


def whole_duration(text: str, unit: str = "s") -> int | None:
    """Return a duration as a whole number of ``unit``, or None if it is not one."""
    amount = parse_duration(text, unit)
    if amount is None or not math.isclose(amount, round(amount), rel_tol=1e-12):
        return None
    return round(amount)
