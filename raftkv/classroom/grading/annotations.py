"""Compiles a submission so that an annotation cannot raise an exception, on any version of Python.

Python 3.14, which runs the course in a browser, evaluates an annotation only when it is read. So an
annotation may use a name that does not exist yet, or at all. Older versions evaluate it immediately. For
them, ``def newest(self) -> Entry: ...`` is rewritten to::

    try:
        __annotation_0__ = Entry
    except Exception:
        __annotation_0__ = "Entry"
    def newest(self) -> __annotation_0__: ...
    del __annotation_0__

Compiling with ``from __future__ import annotations`` would be simpler, but would turn every annotation into a
string, and so break an answer that reads its annotations.
"""

import ast
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType
from typing import Any

GUARD = """\
try:
    {name} = [{text}][0]  # the annotation of *args may begin with a star
except Exception:
    {name} = {text!r}
"""

GENERIC_GUARD = """\
try:
    def {name}[{type_parameters}]() -> [{text}]: ...
except Exception:
    {name} = None
"""
"""The type parameters of ``def first[T](...)`` exist only in its signature. So the guard tries an annotation
in a function with the same type parameters, and the signature evaluates it again if that has worked."""

Function = ast.FunctionDef | ast.AsyncFunctionDef


def compile_leniently(source: str, file: str) -> CodeType:
    """Compile a module in which an annotation that cannot be evaluated becomes a string."""
    if sys.version_info < (3, 14):
        with suppress(RecursionError):  # the compiler accepts deeper nesting in a text than in a tree
            tree = ast.parse(source, file)
            if not _postpones_annotations(tree):
                _guard_annotations(tree, scope=tree)
            return compile(tree, file, "exec", dont_inherit=True)
    return compile(source, file, "exec", dont_inherit=True)


def _postpones_annotations(tree: ast.Module) -> bool:
    imports = [one for one in tree.body if isinstance(one, ast.ImportFrom) and one.module == "__future__"]
    return any(alias.name == "annotations" for one in imports for alias in one.names)


def _guard_annotations(node: ast.AST, scope: ast.AST) -> None:
    """Rewrite the statements inside ``node``. ``scope`` is the module, class or function around it."""
    if isinstance(node, Function | ast.ClassDef):
        scope = node
    for field in ("body", "orelse", "finalbody", "handlers", "cases"):
        if block := getattr(node, field, None):
            for child in block:
                _guard_annotations(child, scope)
            block[:] = [statement for child in block for statement in _guarded(child, scope)]


def _annotation_fields(statement: ast.stmt, scope: ast.AST) -> Iterator[tuple[ast.AST, str]]:
    """Yield the node and the name of each field with an annotation that ``statement`` evaluates."""
    if isinstance(statement, ast.AnnAssign) and not isinstance(scope, Function):
        yield statement, "annotation"
    elif isinstance(statement, Function):
        for node in ast.iter_child_nodes(statement.args):
            if isinstance(node, ast.arg) and node.annotation:
                yield node, "annotation"
        if statement.returns:
            yield statement, "returns"


def _guarded(statement: ast.stmt, scope: ast.AST) -> list[ast.stmt]:
    """Return the statements that replace ``statement``. They all have its line number."""
    before: list[ast.stmt] = []
    after: list[ast.stmt] = []
    for number, (node, field) in enumerate(_annotation_fields(statement, scope)):
        name = f"__annotation_{number}__"  # an Enum would take any other form of name for a member
        text = ast.unparse(getattr(node, field))
        if type_parameters := ", ".join(map(ast.unparse, getattr(statement, "type_params", ()))):
            guard = GENERIC_GUARD.format(name=name, type_parameters=type_parameters, text=text)
            annotation = f"[{text}][0] if {name} else {text!r}"
        else:
            guard, annotation = GUARD.format(name=name, text=text), name
        before += _parse_at(statement, guard, "exec").body
        after += _parse_at(statement, f"del {name}", "exec").body
        setattr(node, field, _parse_at(statement, annotation, "eval").body)
    return [*before, statement, *after]


def _parse_at(place: ast.stmt, source: str, mode: str) -> Any:
    """Like ``ast.parse``, and give all nodes the position of ``place``."""
    tree = ast.parse(source, mode=mode)
    for node in ast.walk(tree):
        ast.copy_location(node, place)
    return tree
