"""Lets an answer write None for "nobody", as the paper writes null, although raftkv writes ``NO_NODE``.

Assigning None always works. Reading gives None only to a class whose code compares that value with None, so
an answer that compares it with ``NO_NODE`` or 0 works too. raftkv's own code always reads ``NO_NODE``.
"""

import dis
import sys
from collections.abc import Iterator
from itertools import pairwise
from types import CodeType, FunctionType
from typing import Any

from raftkv.raft import NO_NODE


class NodeOrNobody:
    """Descriptor for an attribute that holds a server's id. It stores ``NO_NODE`` for None."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __set__(self, core: object, node: int | None) -> None:
        vars(core)[self._name] = NO_NODE if node is None else node


class NodeOrNone(NodeOrNobody):
    """The same, but code outside raftkv reads None for nobody."""

    def __get__(self, core: object, kind: type) -> Any:
        """Return the stored id. For nobody, the student's code gets None, and raftkv's gets ``NO_NODE``."""
        if core is None:  # it is read on the class
            return self
        node = vars(core)[self._name]
        reader = sys._getframe(1).f_globals.get("__name__", "")  # noqa: SLF001 (it has no public name)
        return None if node == NO_NODE and not reader.startswith("raftkv.") else node


class AcceptsNone:
    """Base class for a core whose subclasses may use None in ``voted_for`` and ``leader``."""

    def __init_subclass__(cls, **options: Any) -> None:
        """Make ``voted_for`` and ``leader`` read None for nobody, if a student's subclass compares them so.

        Otherwise they read ``NO_NODE``. Each of the two attributes is decided separately.
        """
        super().__init_subclass__(**options)
        if cls.__module__.startswith("raftkv."):
            return
        student_classes = [base for base in cls.__mro__ if not base.__module__.startswith("raftkv.")]
        codes = [
            method.__code__
            for base in student_classes
            for method in vars(base).values()
            if isinstance(method, FunctionType)
        ]
        for name in ("voted_for", "leader"):
            reads_none = any(_compares_with_none(inner, name) for code in codes for inner in _nested(code))
            descriptor = NodeOrNone(name) if reads_none else NodeOrNobody(name)
            setattr(cls, name, descriptor)

    def nobody_as(self, name: str) -> Any:
        """Return the value for nobody that this class expects in ``voted_for`` or ``leader``."""
        return None if isinstance(getattr(type(self), name, None), NodeOrNone) else NO_NODE


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _nested(constant)


def _compares_with_none(code: CodeType, name: str) -> bool:
    """Return whether a line reads the attribute or variable ``name``, or a copy of it, and has a None.

    A line that also has ``NO_NODE`` does not count, because it accepts both. This function looks at the
    bytecode, because the sandbox cannot read source files.
    """
    names = {name}  # and the variables that it is copied to
    reading, with_none, with_no_node = set(), set(), set()  # the numbers of such lines
    line = None
    for instruction, following in pairwise(dis.get_instructions(code)):
        if instruction.positions and instruction.positions.lineno:
            line = instruction.positions.lineno
        opname, operand = instruction.opname, instruction.argval
        operands = operand if isinstance(operand, tuple | frozenset) else (operand,)  # as in ``in (None, 2)``
        if opname.startswith(("LOAD_ATTR", "LOAD_FAST")) and names.intersection(operands):
            reading.add(line)
            if following.opname == "STORE_FAST":
                names.add(following.argval)
        jumps_on_none = "NONE" in opname  # POP_JUMP_IF_NONE and the like
        loads_none = opname in ("LOAD_CONST", "LOAD_COMMON_CONSTANT") and None in operands
        is_stored = following.opname.startswith(("RETURN", "STORE"))  # and so not compared
        if jumps_on_none or (loads_none and not is_stored):
            with_none.add(line)
        if "NO_NODE" in operands:
            with_no_node.add(line)
    return bool((reading & with_none) - with_no_node)
