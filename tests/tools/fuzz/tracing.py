"""Which branches an input takes: all that guides the fuzzer, and most of what it costs.

atheris puts a call before each branch, which takes longer than most of the code in between. So it does that
only in the modules that a decoder's examples run through, and most of the time the call is one that notes in
a set that the branch was taken; libFuzzer is told only of branches that are new. How often each is taken,
which leads it into loops and recursions, is counted for the first ``COUNTED`` of every ``ROUND`` inputs.
"""

import gc
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from types import CodeType, FrameType, FunctionType

import atheris
import hpack

import raftkv

COUNTED, ROUND = 1_000, 20_000

PACKAGES = tuple(str(Path(package.__file__ or "").parent) for package in (raftkv, hpack))


def files_of(check: Callable[[bytes], object], examples: Iterable[bytes]) -> set[str]:
    """Return the files of the packages that a decoder runs through.

    Functions that raftkv makes from text have a name in angle brackets there.
    """
    found = set[str]()

    def note(frame: FrameType, event: str, _: object) -> None:
        code = frame.f_code
        if event == "call" and (code.co_filename.startswith(PACKAGES) or is_made(code)):
            found.add(code.co_filename)

    sys.setprofile(note)
    try:
        for data in examples:
            check(data)
    finally:
        sys.setprofile(None)
    return found


def is_made(code: CodeType) -> bool:
    """Whether this is the code of a function that ``schema.compiled`` made."""
    return code.co_filename == f"<{code.co_name}>"


def trace(files: set[str]) -> None:
    """Put a call before each branch of all functions in these files."""
    traced: dict[CodeType, CodeType] = {}
    for function in gc.get_objects():
        if isinstance(function, FunctionType) and (code := function.__code__).co_filename in files:
            if code not in traced:
                traced[code] = atheris.patch_code(code, trace_dataflow=False)
            function.__code__ = traced[code]


def guiding(check: Callable[[bytes], object]) -> Callable[[bytes], None]:
    """Return a check that tells libFuzzer what an input reached."""
    count, number = atheris._trace_branch, 0
    seen, told = set[int](), set[int]()

    def check_guiding(data: bytes) -> None:
        nonlocal count, number
        if not number:
            count = atheris._trace_branch  # libFuzzer has put its own there
        if number % ROUND in (0, COUNTED):
            atheris._trace_branch = seen.add if number % ROUND else count
        number += 1
        check(data)
        if len(seen) > len(told):
            for branch in seen - told:
                count(branch)
            told.update(seen)

    return check_guiding
