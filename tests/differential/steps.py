"""The steps of a case: requests as data, with placeholders for values known only at run time.

In a path, body or header, ``@{r}`` stands for the store's revision when the case began, ``@{r+2}`` for two
revisions later, and ``@{NAME}`` for a value that an earlier step saved (``@{member}`` is the member's id).
"""

from typing import Any, NamedTuple

SHARED = "shared"
"""The case runs on a pair of members shared with other cases, and starts without keys."""

FRESH = "fresh"
"""The case runs on its own pair of members, with an empty store that was never compacted."""


class Call(NamedTuple):
    """Send a request and read its whole response."""

    path: str
    body: str | bytes = ""
    method: str = "POST"
    headers: tuple[tuple[str, str], ...] = ()
    saves: tuple[tuple[str, str], ...] = ()
    """Pairs of a name and a JSON field. The field's first value in the response is saved under the name."""


class Open(NamedTuple):
    """Open a stream with this name on a new connection, and read ``lines`` lines of it."""

    stream: str
    call: Call
    lines: int = 0
    any_order: bool = False


class Read(NamedTuple):
    """Read ``lines`` more lines of a stream. ``any_order`` is for lines whose order etcd leaves open."""

    stream: str
    lines: int = 1
    any_order: bool = False


class ReadUntil(NamedTuple):
    """Read a stream up to the first normalised line that contains ``text``."""

    stream: str
    text: str


class End(NamedTuple):
    """Read a stream until the server ends it."""

    stream: str


class Quiet(NamedTuple):
    """Check that a stream is silent. This detects an early response, but not a slow one."""

    stream: str


class Drop(NamedTuple):
    """Close a stream's connection from the client's side."""

    stream: str


class Until(NamedTuple):
    """Repeat a request until its normalised response contains ``text`` (or lacks it, with ``absent``).

    Only the last response is compared.
    """

    call: Call
    text: str
    absent: bool = False


class Restart(NamedTuple):
    """Restart the member with its data. Only for ``FRESH`` cases."""


Step = Call | Open | Read | ReadUntil | End | Quiet | Drop | Until | Restart


class Case(NamedTuple):
    """A sequence of steps, and the lines of ``lines.toml`` that it covers."""

    lines: str
    """Ids of the lines, separated by spaces."""

    steps: tuple[Step, ...]
    where: str = SHARED
    flags: tuple[tuple[str, str], ...] = ()
    """Flags for both members of a ``FRESH`` case."""

    differs: str = ""
    """The reason why raftkv deliberately differs at the steps listed in ``ours``."""

    ours: tuple[tuple[int, str], ...] = ()
    """Pairs of a step's index and a text expected in raftkv's normalised "STATUS BODY" there."""


def case(lines: str, *steps: Step, **more: Any) -> Case:
    return Case(lines, steps, **more)
