"""Reads the programs of a screen from the blocks and fields that ``raftkv.classroom.site.chapter`` finds."""

import ast
import logging
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftkv.classroom.site.programs.world import KINDS_OF_MOVES, Setup, function_of
from raftkv.errors import ConfigError

ROLES = ("program", "repaired", "others", "check")
"""The words that can follow ``python`` at the start of a fenced block."""

PROGRAM_KEYS = ("programs", "keys", "must")
"""The keys of a script that only a screen with programs has."""

CHECKS = ("harm", "harm_at_rest")


class Text(NamedTuple):
    """A field's value or a block's code. ``place`` is the file and line of the field or the fence."""

    place: str
    value: str

    def place_of(self, line: int) -> str:
        """Return the place of a line of the block."""
        file, _, number = self.place.rpartition(":")
        return f"{file}:{int(number) + line}"


class Programs(NamedTuple):
    """The part of a screen that has programs. ``must`` says in words what the check demands of a repair.

    ``place`` is the file and line of the field ``programs``.
    """

    setup: Setup
    repaired: str
    must: str
    blocks: Mapping[str, Text]
    place: str


def read_programs(
    fields: Sequence[Text], allowed: Sequence[str] | None, blocks: Mapping[str, Text]
) -> Programs:
    """Return a screen's programs. Raises ConfigError.

    ``fields`` are those of ``PROGRAM_KEYS``. ``allowed`` is None unless the screen is a challenge.
    """
    programs, keys, must = fields
    is_challenge = allowed is not None
    required_roles = ("program", "repaired", "check") if is_challenge else ("program",)
    for role in required_roles:
        if role not in blocks:
            raise ConfigError(
                f"{programs.place}: this screen needs a block that begins with ```python {role}"
            )
    if is_challenge and not must.value:
        raise ConfigError(f"{must.place}: a challenge with programs needs `must:`")
    functions = {role: _functions(block) for role, block in blocks.items()}
    if "check" in blocks and not functions["check"] & set(CHECKS):
        raise ConfigError(f"{blocks['check'].place}: a check defines `{CHECKS[0]}`, `{CHECKS[1]}` or both")
    calls = _pairs(programs, 'Ann = book(client, "Ann")')
    for name, call in calls.items():
        _check_call(programs.place, name, call)
        for role in {"program", "repaired"} & set(blocks):
            if function_of(call) not in functions[role] | functions.get("others", set()):
                raise ConfigError(f"{blocks[role].place}: {name} needs `async def {function_of(call)}` here")
    if not calls:
        raise ConfigError(f"{programs.place}: `programs:` needs a program, such as Ann = book(client)")
    source, repaired, others, check = (blocks[role].value if role in blocks else "" for role in ROLES)
    moves = KINDS_OF_MOVES if allowed is None else allowed
    setup = Setup(source, others, programs=calls, keys=_pairs(keys, "x = 1"), allowed=moves, check=check)
    _warn_of_commas(keys.place, setup.keys)
    if is_challenge:
        _warn_of_check(blocks["check"])
    return Programs(setup, repaired, must.value, blocks, programs.place)


def _warn(place: str, text: str) -> None:
    """Report a likely slip. It is no error, since the chapter works, and earlier releases have built it."""
    logging.getLogger(__name__).warning("%s: %s", place, text)


def _warn_of_commas(place: str, keys: Mapping[str, str]) -> None:
    for key, value in keys.items():
        if re.search(r",\s*[^\s,=]+\s*=", value):
            _warn(place, f"{key} gets the whole value {value!r:.60}; put semicolons between several keys")


def _warn_of_check(block: Text) -> None:
    """Warn of a function that nothing calls, of a harm that is not a sentence, and of no `harm_at_rest`."""
    tree = ast.parse(block.value)
    used = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
    functions = [node for node in tree.body if isinstance(node, ast.FunctionDef)]
    for function in functions:
        if function.name not in (*CHECKS, *used):
            text = f"nothing calls `{function.name}`; name it `{CHECKS[0]}` or `{CHECKS[1]}`"
            _warn(block.place_of(function.lineno), text)
        for node in ast.walk(function) if function.name in CHECKS else ():
            if isinstance(node, ast.Return) and _is_boolean(node.value):
                _warn(block.place_of(node.lineno), "readers would see `True`; return the harm as a sentence")
    if CHECKS[1] not in {*used, *(function.name for function in functions)}:
        _warn(
            block.place, f"without `{CHECKS[1]}`, a program that does nothing passes as a repair; define it"
        )


def _is_boolean(node: ast.expr | None) -> bool:
    match node:
        case ast.Constant(True) | ast.Compare() | ast.UnaryOp(ast.Not()) | ast.Call(ast.Name("any" | "all")):
            return True
        case ast.BoolOp(values=[*_, last]):
            return _is_boolean(last)
    return False


def _functions(block: Text) -> set[str]:
    """Return the names of the functions that a block defines. Raises ConfigError for a syntax error."""
    try:
        compile(block.value, "", "exec", dont_inherit=True)  # finds more errors than parsing does
        body = ast.parse(block.value).body
    except (SyntaxError, ValueError) as error:
        line = getattr(error, "lineno", None) or 0
        reason = getattr(error, "msg", error)
        raise ConfigError(f"{block.place_of(line)}: Python cannot read this line: {reason}") from error
    return {node.name for node in body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}


def _pairs(field: Text, example: str) -> dict[str, str]:
    """Read a field of the form ``a = 1; b = 2``. ``example`` is shown if it has another form."""
    pairs: dict[str, str] = {}
    for part in filter(str.strip, field.value.split(";")):
        name, equals, value = (one.strip() for one in part.partition("="))
        if not name or not equals:
            raise ConfigError(f"{field.place}: expected {example}, with semicolons between several")
        if name in pairs:
            raise ConfigError(f"{field.place}: {name!r:.40} is there twice; remove one")
        pairs[name] = value
    return pairs


def _check_call(place: str, name: str, call: str) -> None:
    if not re.fullmatch(r"\w+", name):
        raise ConfigError(f"{place}: {name!r:.40} cannot be a program's name; use one word")
    try:
        is_call = isinstance(ast.parse(call, mode="eval").body, ast.Call)
    except SyntaxError, ValueError:
        is_call = False
    if not is_call:
        raise ConfigError(f'{place}: {call!r:.60} is not a call in Python, such as book(client, "{name}")')
