"""Compares authentication with etcd's, and reports the matching responses and deliberate differences.

Run it as ``python -m tests.differential.users``. The exit status is 1 if there is any other difference.
"""

import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from tests.differential.cases import auth
from tests.differential.report import differences
from tests.differential.steps import Call, Case, Open, Read, Step
from tests.differential.systems import Seen, pair, transcripts

NAMES: Final = {"": "no token", "@{ann}": "a user", "@{root}": "root", "junk": "a bad token"}
SIGNED: Final = "a signed token"

HEAD: Final = """\
etcd 3.5.1 and raftkv get the same calls about users, roles, permissions and tokens, from callers with
different permissions. The responses are compared byte for byte, apart from values that must differ.

| subject | responses | identical | deliberately different |
|---|---|---|---|
"""

DIFFERENT: Final = """
In these cases etcd 3.5.1 grants access or returns another error, and raftkv follows later etcd versions:

| caller | etcd 3.5.1 | raftkv | calls |
|---|---|---|---|
"""


class Different(NamedTuple):
    """A response that deliberately differs from etcd's."""

    who: str
    theirs: str
    ours: str


class Compared(NamedTuple):
    """The result of a case: its number of responses, and the deliberate differences with their requests."""

    answers: int
    different: list[tuple[Different, str]]


def compared(one: Case, directory: Path) -> Compared:
    """Run a case on both systems. Raises AssertionError for an unlisted difference."""
    with pair(directory, flags=one.flags) as both:
        theirs, ours = transcripts(both, one)
    if found := differences(one, theirs, ours):
        raise AssertionError(found)
    different = []
    for place, _ in one.ours:
        who, what = asked_by(one.steps[place])
        different.append((Different(who, told(theirs[place]), told(ours[place])), what))
    return Compared(sum(seen is not None for seen in ours), different)


def asked_by(step: Step) -> tuple[str, str]:
    """Return the caller and the request of a step."""
    if isinstance(step, Read):
        return "a deleted user", f"{step.stream}, still open"
    call = step.call if isinstance(step, Open) else step
    assert isinstance(call, Call)
    return NAMES.get(dict(call.headers).get("Authorization", ""), SIGNED), call.path.removeprefix("/v3/")


def told(seen: Seen | None) -> str:
    """Summarise a response by its error, if it has one."""
    assert seen is not None
    if '"canceled":true' in seen.body:
        number = re.search(r'"watch_id":"(-?\d+)"', seen.body)
        return f"refused as watch {number[1] if number else 0}"
    error = re.search(r'"(?:error|message)":"([^"]+)"', seen.body)
    return "succeeds" if error is None else f"{seen.status}, {error[1]}"


def part(found: dict[str, Compared]) -> str:
    """Return the report."""
    rows = [(name, one.answers, len(one.different)) for name, one in found.items()]
    rows.append(("all", sum(row[1] for row in rows), sum(row[2] for row in rows)))
    counts = "".join(f"| {name} | {all_} | {all_ - other} | {other} |\n" for name, all_, other in rows)
    return HEAD + counts + DIFFERENT + "".join(differences_of(found))


def differences_of(found: dict[str, Compared]) -> Iterator[str]:
    """Yield a row for each kind of difference."""
    kinds: dict[Different, dict[str, None]] = {}
    for one in found.values():
        for kind, what in one.different:
            kinds.setdefault(kind, {})[what] = None
    for kind, whats in kinds.items():
        yield f"| {' | '.join(kind)} | {', '.join(f'`{what}`' for what in whats)} |\n"


def main() -> int:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        cases = auth.cases(directory)
        try:
            text = part(
                {
                    about: compared(one, directory / str(place))
                    for place, (about, one) in enumerate(cases.items())
                }
            )
        except AssertionError as error:
            sys.stdout.write(f"{error}\n")
            return 1
    sys.stdout.write(text)
    return 0


if __name__ == "__main__":
    sys.exit(main())
