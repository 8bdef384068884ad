"""Exercise numbers as a command line gives them."""

import argparse
import re


def exercise_numbers(text: str) -> list[int]:
    """Parse a value of ``--exercise``, such as ``2``, ``0-6`` or ``7,8,13``. This is an argument type."""
    error = argparse.ArgumentTypeError(f"{text!r}: give exercise numbers, such as 2, 0-6 or 7,8,13")
    numbers: list[int] = []
    for part in text.split(","):
        ends = re.fullmatch(r"\s*(\d\d?)\s*-\s*(\d\d?)\s*", part)
        try:
            first, last = map(int, ends.groups() if ends else (part, part))
        except ValueError:
            raise error from None
        if first > last:
            raise error
        numbers += range(first, last + 1)
    return numbers
