"""Schedule files: the text form of a core-only schedule, one command of ``script`` per line."""

import re
from collections.abc import Iterable, Sequence
from itertools import takewhile
from pathlib import Path

from raftkv.errors import ConfigError
from raftkv.lab.rafttest.playback import LIMITS
from raftkv.text.files import TextError, decode

FORMAT = "# raftkv schedule 1"

MAX_BYTES = 4 * 1024 * 1024
"""Maximum size of a schedule file in bytes. A larger file is rejected."""

USAGE = {
    "cluster": "SIZE[ slow disks][ lease reads] chance SEED",
    "limit": f"({'|'.join(LIMITS)}) COUNT",
    **dict.fromkeys(("start", "restart", "timeout", "stand", "read", "ahead", "pause", "resume"), "MEMBER"),
    **dict.fromkeys(("transfer", "unreachable", "connected", "gone", "restarted", "failed"), "MEMBER MEMBER"),
    "batch": "MEMBER",
    **dict.fromkeys(("drop", "duplicate"), "LINK[ (COUNT|all)]"),
    **dict.fromkeys(("heal", "stabilize"), ""),
    "tick": "MEMBER COUNT",
    "pass": "COUNT",
    "propose": "MEMBER WORD",
    "change": "MEMBER (add-learner|add-voter|promote|remove|update) MEMBER",
    "snapshot": "MEMBER[ (begins|ends)][ keeping NUMBER]",
    "persist": "MEMBER[ COUNT]",
    "deliver": "[LINK[ (COUNT|all)]]",
    "hold": "WORD LINK[ COUNT]",
    "release": "WORD",
    "crash": "MEMBER[ keeping NUMBER]",
    "partition": "MEMBERS / MEMBERS",
    "cut": "LINK",
    "settle": "[(around NUMBER|among NUMBER|without hints)]",
}
"""The arguments of each command. ``/`` stands for a literal ``|``."""

_PATTERNS = {
    "[": "(?:",
    "]": ")?",
    "/": r"\|",
    "SIZE": "[1-9]",
    "SEED": "[0-9]{1,30}",
    "COUNT": "[1-9][0-9]{0,3}",
    "NUMBER": "[0-9]{1,4}",
    "MEMBERS": "n[1-9][0-9]?(?: n[1-9][0-9]?)*",
    "MEMBER": "n[1-9][0-9]?",
    "LINK": "n[1-9][0-9]?->n[1-9][0-9]?",
    "WORD": "[a-z0-9]{1,100}",
}


def format_schedule(commands: Sequence[str], comments: Iterable[str] = ()) -> str:
    """Return the text of a schedule file."""
    return "\n".join([FORMAT, *(f"# {comment}" for comment in comments), *commands]) + "\n"


def is_schedule_file(path: Path) -> bool:
    """Return whether a path is a regular file whose leading comments include ``FORMAT``."""
    try:
        if not path.is_file():  # a pipe can be read only once
            return False
        with path.open("rb") as file:
            text = decode(file.read(MAX_BYTES))
    except OSError, TextError:
        return False
    top = takewhile(lambda line: line.lstrip()[:1] in ("", "#"), text.splitlines())
    return any(line.lower().split() == FORMAT.split() for line in top)


def read_schedule(path: Path) -> list[str]:
    """Return the commands in a schedule file. Raises OSError, and ConfigError with the line and the cause."""
    with path.open("rb") as file:
        data = file.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise ConfigError(f"not a schedule: the file is larger than {MAX_BYTES >> 20} MiB")
    try:
        return parse_schedule(decode(data, str(path)))
    except TextError as error:
        raise ConfigError(str(error)) from None


def parse_schedule(text: str) -> list[str]:
    """Return the commands in the text of a schedule file. Raises ConfigError."""
    commands: list[str] = []
    for number, line in enumerate(text.splitlines(), start=1):
        code, _, _comment = line.partition("#")
        if command := " ".join(code.lower().split()):
            if problem := _problem(command, is_first=not commands):
                raise ConfigError(f"line {number}: {command[:200]!r}: {problem}")
            commands.append(command)
    if not commands:
        raise ConfigError("the schedule is empty; start with a line such as `cluster 3 chance 0`")
    return commands


def _problem(command: str, *, is_first: bool) -> str:
    """Return what is wrong with a command, or "" if it matches its ``USAGE``."""
    verb, _, arguments = command.partition(" ")
    if verb not in USAGE:
        return f"unknown command; use one of {', '.join(USAGE)}"
    if is_first != (verb == "cluster"):
        return "a schedule has one `cluster` command, which comes first"
    # Turn the usage into a regular expression, by replacing its placeholders and brackets.
    # For example, "MEMBER[ COUNT]" becomes a pattern for "n1" and "n1 2".
    pattern = re.sub(r"[A-Z]+|[][/]", lambda word: _PATTERNS[word[0]], USAGE[verb])
    keeps_too_early = "begins keeping" in arguments  # entries are dropped only when a snapshot ends
    if re.fullmatch(pattern, arguments) and not keeps_too_early:
        return ""
    return f"use: {verb} {USAGE[verb].replace('/', '|')}".rstrip()
