"""Mutation operators: the small mistakes that test the exercises' grading and the simulator."""

import ast
import copy
import re
from collections import Counter
from typing import NamedTuple

SHIFTED = {
    ast.Lt: (ast.LtE, ast.Eq),
    ast.LtE: (ast.Lt, ast.Eq),
    ast.Gt: (ast.GtE, ast.NotEq),
    ast.GtE: (ast.Gt, ast.Eq),
    ast.Eq: (ast.LtE, ast.GtE),
    ast.NotEq: (ast.Lt, ast.Gt),
}

BOUND = re.compile(r"(index|commit|previous|last_new|revision|since|election_ticks)$")
"""Names that hold a position or a limit. Each use of one is shifted by one in both directions."""

DROPPED = ast.Assign | ast.AugAssign | ast.Expr | ast.Return | ast.Raise | ast.Delete | ast.Continue
DROPPED |= ast.If | ast.For | ast.While


class Mutant(NamedTuple):
    """A solution with one change. ``name`` does not depend on line numbers."""

    function: str
    name: str
    source: str


def mutants_of(source):
    """Return the mutants of the functions in ``source``, without duplicates."""
    tree = ast.parse(source)
    seen, names, found = {ast.unparse(tree)}, Counter(), []
    for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)):
        for statement, node, replacement in changes_in(function):
            mutated = source_with(tree, node, replacement)
            if mutated in seen:
                continue
            seen.add(mutated)
            name = f"{function.name}: {describe(statement, node, replacement)}"
            names[name] += 1
            found.append(Mutant(function.name, name + f" #{names[name]}" * (names[name] > 1), mutated))
    return found


def source_with(tree, node, replacement):
    """Return the source of ``tree`` with ``node`` replaced."""
    return ast.unparse(ast.fix_missing_locations(copy.deepcopy(tree, {id(node): replacement})))


def describe(statement, node, replacement):
    """Return a change within ``statement`` as ``old -> new``."""
    changed = copy.deepcopy(statement, {id(node): replacement})
    return _difference(_headline(statement), _headline(changed))


def _headline(statement):
    if isinstance(statement, ast.While) and isinstance(statement.body[-1], ast.Break):
        return "once"
    return ast.unparse(statement).partition("\n")[0].removesuffix(":")


def _difference(old, new):
    """Return ``old -> new``, with only two words of context around what differs."""
    before, after = old.split(), new.split()
    while min(len(before), len(after)) > 3 and before[:3] == after[:3]:
        del before[0], after[0]
    while min(len(before), len(after)) > 3 and before[-3:] == after[-3:]:
        del before[-1], after[-1]
    return f"{' '.join(before)} -> {' '.join(after)}"


def changes_in(function):
    """Yield (statement, node, replacement) for every change of a function."""
    body = function.body[1:] if ast.get_docstring(function) else function.body
    for statement in (node for top in body for node in ast.walk(top) if isinstance(node, ast.stmt)):
        yield from ((statement, statement, one) for one in _of_statement(statement))
        for parent, node in _expressions(statement):
            replacements = [*_of_expression(parent, node), *_of_use(parent, node)]
            yield from ((statement, node, _parsed(text)) for text in replacements)


def _expressions(parent):
    """Yield each expression of one statement with its parent; not those of nested statements or messages."""
    for node in ast.iter_child_nodes(parent):
        if not isinstance(node, ast.stmt | ast.JoinedStr):
            if isinstance(node, ast.expr) and isinstance(getattr(node, "ctx", ast.Load()), ast.Load):
                yield parent, node
            yield from _expressions(node)


def _parsed(text):
    return ast.parse(text, mode="eval").body


def _of_statement(statement):
    """Drop a statement, or leave a loop early."""
    if isinstance(statement, DROPPED):
        yield ast.Pass()
    if isinstance(statement, ast.Continue):
        yield ast.Break()
    if isinstance(statement, ast.While):
        yield ast.While(statement.test, [*statement.body, ast.Break()], [])


def _of_use(parent, node):
    """Drop or negate a condition, or stop a loop early."""
    text = ast.unparse(node)
    is_test = node is getattr(parent, "test", None) or node in getattr(parent, "ifs", ())
    if _is_default(node) or _is_default(parent):
        return
    if is_test or isinstance(node, ast.Compare | ast.BoolOp):
        yield f"not ({text})"
        if not isinstance(parent, ast.BoolOp):
            yield "True"
            if not (isinstance(parent, ast.If) and not parent.orelse):  # the same as dropping the statement
                yield "False"
    elif isinstance(parent, ast.BoolOp):
        yield f"not ({text})"
    if node is getattr(parent, "iter", None) and not _is_async(parent):
        yield from (f"list({text})[:1]", f"list({text})[:-1]")


def _of_expression(parent, node):
    """Drop an operand, or shift a comparison or a bound."""
    text = ast.unparse(node)
    match node:
        case ast.BoolOp(op=op, values=values):
            yield from (ast.unparse(ast.BoolOp(op, rest)) for rest in _without_each(values))
            yield ast.unparse(ast.BoolOp(ast.Or() if isinstance(op, ast.And) else ast.And(), values))
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[ast.Tuple(elts=items)]):
            for rest in _without_each(items):
                yield ast.unparse(ast.Compare(node.left, node.ops, [ast.Tuple(rest)]))
        case ast.Compare(ops=[op]):
            for other in SHIFTED.get(type(op), ()):
                yield ast.unparse(ast.Compare(node.left, [other()], node.comparators))
        case ast.Call(func=ast.Name(id="min" | "max"), args=[_, _, *_] as arguments):
            yield from (ast.unparse(one) for one in arguments if not isinstance(one, ast.Starred))
        case ast.Constant(value=bool(value)):
            yield str(not value)
        case ast.Constant(value=int(value)):
            yield from (str(value - 1), str(value + 1))
        case ast.Name() | ast.Attribute() if BOUND.search(text) and not _is_shifted_otherwise(parent, node):
            yield from (f"{text} - 1", f"{text} + 1")


def _is_async(loop):
    return isinstance(loop, ast.AsyncFor) or getattr(loop, "is_async", False)


def _is_default(node):
    """Return whether an expression is like ``x or 0``, which is a value and not a condition."""
    return isinstance(node, ast.BoolOp) and isinstance(node.values[-1], ast.Constant)


def _is_shifted_otherwise(parent, node):
    """Return whether a name is not a number, or is added to a constant that is shifted instead."""
    if isinstance(parent, ast.BinOp) and isinstance(parent.op, ast.Add | ast.Sub):
        return isinstance(parent.right, ast.Constant)
    is_method = node is getattr(parent, "func", None)
    return is_method or ast.unparse(node) in ("self.next_index", "self.match_index")


def _without_each(items):
    return [[*items[:position], *items[position + 1 :]] for position in range(len(items))]
