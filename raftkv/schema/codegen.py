"""Functions made from source text, one for each class of message, as ``dataclasses`` makes its ``__init__``.

A codec that goes through a list of fields spends most of its time on the list; each message passes five of
them on its way. In the text of a made function the fields stand one after the other.
"""

from collections.abc import Callable, Iterable
from typing import Any


def make_function(name: str, argument: str, lines: Iterable[str], namespace: dict[str, Any]) -> Any:
    """Return a function of one argument with these lines as its body, which may use the names in ``namespace``.

    The text comes from declarations in this package only, never from a message.
    """
    text = "".join([f"def {name}({argument}):\n", *(f"    {line}\n" for line in lines)])
    exec(compile(text, f"<{name}>", "exec"), namespace)  # noqa: S102
    return namespace[name]


def link(namespace: dict[str, Any], name: str, make: Callable[[Any], Any], cls: type | None) -> None:
    """Let ``name`` be the function ``make(cls)``, made at its first call: a class may hold itself."""

    def first_call(argument: Any) -> Any:
        namespace[name] = make(cls)
        return namespace[name](argument)

    namespace[name] = first_call
