"""Compiles the code of a screen, with calls added that find an endless loop and a forgotten ``await``.

Loops are counted and not timed, so that a program gets the same verdict on every machine.
"""

import ast
import inspect
from collections import defaultdict
from collections.abc import Iterator
from functools import lru_cache
from types import CodeType
from typing import Any

PROGRAM_FILE, OTHERS_FILE, CHECK_FILE = "<program>", "<others>", "<check>"
"""The file names of the code that a reader may change, of the other programs, and of the check."""

MAX_ITERATIONS = 100_000
"""Iterations of loops, and calls of the code's own functions, after which one step or check is endless."""

_NEED_A_RESULT = (
    *(ast.Expr, ast.Attribute, ast.Subscript, ast.Compare, ast.BoolOp, ast.BinOp, ast.UnaryOp),
    *(ast.If, ast.While, ast.For, ast.Assert, ast.keyword, ast.FormattedValue),
)
"""The nodes that drop an operand or look at it, so that nothing can await it later."""


class Unsupported(BaseException):
    """A program does something that the scheduler cannot run. ``except Exception`` does not hide it."""


class Interpreter:
    """Runs the code of one world. ``iterations`` is the total of all its steps and checks."""

    def __init__(self) -> None:
        self.iterations = 0
        self._limit = MAX_ITERATIONS

    def load(self, code: CodeType, names: dict[str, Any]) -> dict[str, Any]:
        """Run the result of ``compiled`` with these global names, and return them."""
        names |= {"__count__": self._count, "__result__": _result}
        exec(code, names)  # noqa: S102 (running the reader's code is the purpose)
        return names

    def begin_step(self, iterations: int = MAX_ITERATIONS) -> None:
        """Allow this many more iterations."""
        self._limit = self.iterations + iterations

    def _count(self) -> bool:
        """Count an iteration. Beyond the limit every call raises, so no loop can catch that and go on."""
        self.iterations += 1
        if self.iterations > self._limit:
            raise Unsupported("it runs for ever without an `await`")
        return True


def _result(value: object, function: str) -> object:
    """Return the value of a call that nothing awaits."""
    if inspect.isawaitable(value):
        if inspect.iscoroutine(value):
            value.close()  # or Python would warn too
        raise Unsupported(f"the call of {function}() lacks its `await`")
    return value


@lru_cache(maxsize=64)
def compiled(source: str, file: str, *, needs_awaits: bool = False) -> CodeType:
    """Return the code of a source, for ``Interpreter.load``. Raises SyntaxError."""
    tree = ast.parse(source, file)
    for call in list(_calls_without_await(tree)) if needs_awaits else []:
        name = ast.Constant(ast.unparse(call.func).rpartition(".")[2])
        call.args = [ast.copy_location(ast.Call(call.func, call.args, call.keywords), call), name]
        call.func, call.keywords = ast.Name("__result__", ast.Load()), []
    for node in list(ast.walk(tree)):
        if isinstance(node, ast.While | ast.For | ast.AsyncFor):
            node.body.insert(0, ast.Expr(_count_at(node)))
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            node.body.insert(0, ast.Expr(_count_at(node.body[0])))
        elif isinstance(node, ast.comprehension):
            node.ifs.insert(0, _count_at(node.iter))
    return compile(ast.fix_missing_locations(tree), file, "exec", dont_inherit=True)


def _count_at(node: ast.AST) -> ast.Call:
    """Return a call of ``Interpreter._count`` that a traceback shows in a node's line."""
    return ast.copy_location(ast.Call(ast.Name("__count__", ast.Load()), [], []), node)


def _calls_without_await(tree: ast.Module) -> Iterator[ast.Call]:
    """Yield the calls whose value the code uses as it is, or drops, without ever awaiting it."""
    edges = [(parent, child) for parent in ast.walk(tree) for child in ast.iter_child_nodes(parent)]
    users = defaultdict(list)  # by a variable's name: the nodes that read it
    for parent, child in edges:
        if isinstance(child, ast.Name) and isinstance(child.ctx, ast.Load):
            users[child.id].append(parent)
    # A plain function may return a call for its caller to await. The caller of an async one has done so.
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
    plain = {node for function in functions for node in ast.walk(function)}
    returns = {parent for parent, _ in edges if isinstance(parent, ast.Return)} - plain
    for parent, child in edges:
        match parent:
            case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)) | ast.NamedExpr(ast.Name(name)):
                uses = users[name]
            case _:
                uses = [parent]
        is_awaited = any(isinstance(use, ast.Await | ast.withitem) for use in uses)
        needs_result = not uses or any(isinstance(use, _NEED_A_RESULT) or use in returns for use in uses)
        if isinstance(child, ast.Call) and needs_result and not is_awaited:
            yield child
