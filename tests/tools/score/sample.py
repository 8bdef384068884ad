"""The fixed random sample of mutants.

Each mutant's id is a hash of its file, function and change. The last bit assigns it to a half, and each half
consists of its lowest ids. An edit to the store therefore replaces only the mutants of the edited lines.
"""

import ast
from collections import Counter
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from tests.tools.mutation import changes_in, describe, source_with

ROOT = Path(__file__).parents[3]

PACKAGES = ("raftkv/raft", "raftkv/server/node", "raftkv/server/storage", "raftkv/server/state")

NOT_SIMULATED = (
    "raftkv/raft/figure2.py",
    "raftkv/server/storage/disk.py",
    "raftkv/server/storage/inspection.py",
)
"""Old names, a second core, the real file system and an offline tool. No simulated member runs them."""

HALVES = ("studied", "held-out")
HALF_SIZE = 100


class Mutant(NamedTuple):
    """One change to a statement that starts at ``line`` of the file ``path``."""

    id: str
    path: str
    line: int
    function: str
    change: str
    tree: ast.Module
    node: ast.AST
    replacement: ast.AST

    @property
    def half(self):
        return HALVES[int(self.id, 16) % 2]

    def source(self):
        """Return the mutated file."""
        return source_with(self.tree, self.node, self.replacement)


def files():
    """Return the paths of the files to mutate, relative to the repository."""
    found = (path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    return sorted({path.relative_to(ROOT).as_posix() for path in found} - set(NOT_SIMULATED))


def mutants_in(path):
    """Yield all mutants of a file, except those of assertions, which do not affect a correct run."""
    tree, seen = ast.parse((ROOT / path).read_text(encoding="utf-8")), Counter()
    for name, function in _functions(tree):
        for statement, node, replacement in changes_in(function):
            if not isinstance(statement, ast.Assert):
                change = describe(statement, node, replacement)
                seen[name, change] += 1
                digest = sha256(f"{path} {name} {change} {seen[name, change]}".encode()).hexdigest()
                yield Mutant(digest[:10], path, statement.lineno, name, change, tree, node, replacement)


def _functions(scope, prefix=""):
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield prefix + node.name, node


def draw(mutants, half):
    """Return one half of the sample."""
    return sorted((one for one in mutants if one.half == half), key=lambda one: one.id)[:HALF_SIZE]
