"""Compiles the codec functions that are generated as source text, as ``dataclasses`` does for ``__init__``.

A codec that loops over a list of fields spends most of its time on the loop, and every request passes through
five codecs. A generated function has straight-line code for each field instead. Its source is registered with
``linecache``, so tracebacks, pdb and ``inspect.getsource`` show it::

    print(inspect.getsource(protobuf.encoder_of(PutRequest)))
"""

import linecache
from collections.abc import Callable, Iterable
from itertools import count
from typing import Any

_serial_numbers = count(1)


def make_function(name: str, parameters: str, lines: Iterable[str], namespace: dict[str, Any]) -> Any:
    """Compile a function with ``lines`` as its body and ``namespace`` as its globals.

    The source is derived from this package's declarations only, never from a message's content.
    """
    source = [f"def {name}({parameters}):\n", *(f"    {line}\n" for line in lines)]
    # The serial number keeps equal names apart: JSON and protobuf both have an encode_PutRequest.
    filename = f"<raftkv generated {name} #{next(_serial_numbers)}>"
    text = "".join(source)
    linecache.cache[filename] = (len(text), None, source, filename)  # checkcache keeps entries without mtime
    exec(compile(text, filename, "exec"), namespace)  # noqa: S102
    return namespace[name]


def link(namespace: dict[str, Any], name: str, make: Callable[[Any], Any], cls: type | None) -> None:
    """Bind ``name`` to the function ``make(cls)``, built at its first call since classes can be recursive."""

    def first_call(*arguments: Any) -> Any:
        namespace[name] = make(cls)
        return namespace[name](*arguments)

    namespace[name] = first_call
