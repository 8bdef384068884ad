"""etcd's log format."""

import io
import json
import logging
import warnings
from datetime import datetime

from raftkv.server.config import Config
from raftkv.server.logs.events import EventLog
from raftkv.server.logs.zap import ZapStream
from raftkv.trace import PeerDown


def test_an_event_has_etcds_keys_and_then_its_own():
    lines = io.StringIO()
    EventLog(Config(log_format="zap"), lines).emit(PeerDown(7, "gone"))
    fields = json.loads(lines.getvalue())
    assert list(fields) == ["level", "ts", "caller", "msg", "member", "event", "peer", "reason"]
    assert (fields["level"], fields["msg"]) == ("warn", "peer 7 is down: gone")
    assert fields["caller"].startswith("logs/test_zap.py:")
    assert datetime.fromisoformat(fields["ts"]).tzinfo is not None


def test_other_output_becomes_one_line_for_each_message():
    lines = io.StringIO()
    stream = ZapStream(lines)
    stream.log("warning", 'a "notice"')
    stream.write(warnings.formatwarning("old", DeprecationWarning, "a.py", 1, ""))
    logger = logging.Logger("library")
    logger.addHandler(logging.StreamHandler(stream))
    logger.error("it failed", exc_info=KeyError("k"))
    found = [(one["level"], one["msg"]) for one in map(json.loads, lines.getvalue().splitlines())]
    assert found == [
        ("warn", 'a "notice"'),
        ("warn", "a.py:1: DeprecationWarning: old"),
        ("error", "it failed\nKeyError: 'k'"),
    ]
