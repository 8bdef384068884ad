"""Timeouts in the client options."""

import pytest

from raftkv.cli.connection import parse_timeout
from raftkv.errors import ConfigError


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("5s", 5),
        ("1m30s", 90),
        ("500ms", 0.5),
        ("2", 2),
        ("1.5h", 5400),
        (".5s", 0.5),
        ("2min", 120),
        ("1h30", 3630),
    ],
)
def test_timeouts_accept_the_durations_of_etcdctl(text: str, seconds: float) -> None:
    assert parse_timeout(text, "x") == seconds


@pytest.mark.parametrize("text", ["", "s", "5 5", "0s", "-1s", "5y", "1s2x", "1..5s"])
def test_invalid_timeout_is_rejected(text: str) -> None:
    with pytest.raises(ConfigError, match="use a duration such as"):
        parse_timeout(text, "x")
