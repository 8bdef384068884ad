"""The arguments of ``raftkv history check``."""

import argparse
from typing import Any

from raftkv.cli.words import Later, positive

_MODELS = (
    *("cas-register", "kv-append", "mvcc-kv", "list-append", "bank", "set", "counter"),
    *("watch", "lease", "lock", "election"),
)


def history_check_parser(history: Any) -> Any:
    """Return the parser of ``history check``, which reads files and needs no cluster."""
    description = "Check recorded histories against a consistency model."
    check = type(history)(prog=f"{history.prog} check", description=description)
    check.set_defaults(run=Later("lab.history_check.run"))
    text = "print JSON, errors too"
    check.add_argument("--json", default=argparse.SUPPRESS, action="store_true", help=text)
    text = "the model to check against (default: the one in the file's header)"
    check.add_argument("--model", choices=_MODELS, help=text)
    text = (
        "search steps for one file, after which the verdict is unknown (default: 2000000 + 50 per operation)"
    )
    check.add_argument("--max-steps", type=positive, metavar="N", help=text)
    text = "initial value for cas-register, kv-append and counter (default: the header's, or no value)"
    check.add_argument("--initial", metavar="VALUE", help=text)
    text = "check: a read of null means that there is no value (default); ignore: skip it, as Knossos does"
    check.add_argument("--null-reads", choices=("check", "ignore"), default="check", help=text)
    text = "check: a failed cas in a log or in history/1 compared unequal (default); ignore: skip it"
    check.add_argument("--failed-cas", choices=("check", "ignore"), default="check", help=text)
    text = "which gives the real-time order when timestamps and line order contradict each other"
    check.add_argument("--order", choices=("lines", "time"), help=text)
    text = "EDN, JSON or a Jepsen log, gzipped or not; a run's directory; - for stdin"
    check.add_argument("files", nargs="+", metavar="FILE", help=text)
    return check
