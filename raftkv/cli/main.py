"""Entry point of the ``raftkv`` command."""

import os
import signal
import sys
from collections.abc import Sequence
from itertools import pairwise

from raftkv.cli.parser import build_parser
from raftkv.cli.running import run_words


def main(argv: Sequence[str] | None = None) -> int:
    """Run one subcommand and return its exit code."""
    words = list(sys.argv[1:] if argv is None else argv)
    # Treat SIGTERM like Ctrl-C, so that an interrupted subcommand cleans up.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    return run_words(build_parser(words[0] if words else "", as_json=_asks_for_json(words)), words)


def _asks_for_json(words: Sequence[str]) -> bool:
    """Return whether JSON output is requested. This runs before parsing, so usage errors can be JSON too."""
    if "--" in words:
        words = words[: words.index("--")]
    pairs = pairwise(words)
    written = any(name in ("-w", "--write-out") and value == "json" for name, value in pairs)
    alone = {"--json", "-w=json", "-wjson", "--write-out=json"} & {*words}
    return written or bool(alone) or os.environ.get("RAFTKV_WRITE_OUT") == "json"
