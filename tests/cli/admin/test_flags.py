"""The flags of ``serve``: their agreement with ``Config``, and durations as values."""

import pytest

from raftkv.cli.admin.flags import FLAGS
from raftkv.cli.parser import build_parser
from raftkv.errors import ConfigError
from raftkv.server.config import Config


@pytest.mark.parametrize(
    ("name", "typed", "value"),
    [
        ("heartbeat_interval", "50", 50),
        ("heartbeat_interval", "50ms", 50),
        ("election_timeout", "1.5s", 1500),
        ("max_header_seconds", "60s", 60),
        ("max_message_seconds", "2min", 120),
        ("max_write_seconds", "1m30s", 90),
        ("auth_token_ttl", "1h", 3600),
    ],
)
def test_numeric_flags_take_durations_and_keep_their_unit(name, typed, value):
    assert getattr(Config.from_flags({name: typed}), name) == value


def test_duration_flags_take_bare_seconds():
    assert Config.from_flags({"experimental_corrupt_check_time": "60"}).corrupt_check_interval == 60


def test_a_duration_is_not_rounded():
    with pytest.raises(ConfigError, match="whole number of seconds"):
        Config.from_flags({"auth_token_ttl": "1500ms"})


def test_lease_grant_takes_a_duration():
    assert build_parser().parse_args(["lease", "grant", "2min"]).ttl == 120


def test_defaults_in_the_help_match_the_config() -> None:
    values = [flag for flag in FLAGS if "NAME" not in flag.default and not flag.default.startswith("(")]
    shown = {flag.field: flag.default for flag in values}
    given = Config.from_flags(shown)
    assert given == Config()
