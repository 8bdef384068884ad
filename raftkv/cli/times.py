"""Durations on the command line."""

import argparse

from raftkv.errors import ConfigError
from raftkv.text.durations import parse_duration, whole_duration

MAX_SECONDS = 1e9
"""A longer duration is refused."""


def parse_seconds(
    text: str, option: str = "--time", *, none_too: bool = False, example: str = "60s"
) -> float:
    """Parse a duration into seconds; a bare number is seconds. ``none_too`` allows 0. Raises ConfigError."""
    seconds = parse_duration(text)
    if seconds is None or seconds >= MAX_SECONDS or not (seconds or none_too):
        raise ConfigError(f"{option} {text}: use a duration such as {example}, 2min or 1m30s")
    return seconds


def whole_seconds(text: str) -> int:
    """Parse a TTL into whole seconds. This is an argument type for argparse."""
    seconds = int(text) if text.isdecimal() else whole_duration(text)
    if not seconds:
        raise argparse.ArgumentTypeError(f"{text}: use whole seconds above 0, such as 60, 60s, 2min or 1m30s")
    return seconds
