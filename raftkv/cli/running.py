"""Runs one command line, and turns an error into a message, advice and an exit code."""

import argparse
import sys
from collections.abc import Sequence

from raftkv.cli.endpoints import settle
from raftkv.cli.exits import Exit, exit_for
from raftkv.cli.output import print_json, silence
from raftkv.errors import RaftKvError


def run_words(parser: argparse.ArgumentParser, words: Sequence[str]) -> int:
    """Parse and run a command line; return its exit code. Raises SystemExit for help and usage errors."""
    arguments = parser.parse_args(words)
    code: int = Exit.OK
    try:
        settle(arguments)
        code = int(arguments.run(arguments))
        sys.stdout.flush()
        return code
    except BrokenPipeError:
        silence()  # the reader (`| head`) closed the pipe
        return code
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return Exit.INTERRUPTED
    except (RaftKvError, OSError) as error:
        return _report(error, as_json=arguments.json)


def _report(error: Exception, *, as_json: bool) -> int:
    from raftkv.cli.advice import advice_for

    code, advice = exit_for(error), advice_for(error)
    if as_json:
        told = {"error": str(error), "kind": type(error).__name__, "code": int(code)}
        print_json({**told, "advice": advice} if advice else told)
    else:
        print(f"raftkv: {error}" + (f"\n  {advice}" if advice else ""), file=sys.stderr)
    return code
