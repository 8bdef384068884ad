"""The definition of a fuzz target, the resource limits for each input, and helpers to split inputs."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from random import Random
from resource import RUSAGE_SELF, getrusage
from time import perf_counter, thread_time

MAX_INPUT_BYTES = 4096
"""Default maximum size of an input, in bytes."""

FREE_SECONDS, SECONDS_PER_BYTE = 0.1, 0.0002
"""CPU time allowed per input, fixed and per byte: a hundred times what the slowest decoder needs."""

MAX_GROWTH_KIB = 48 * 1024
"""An input fails if it raises the process's peak memory by more than this."""

QUICK_SECONDS = 0.0005
"""An input faster than this cannot have touched too much memory, so its memory is not checked."""


class TooMuchWork(AssertionError):
    """A small input took too much CPU time."""


class TooMuchMemory(AssertionError):
    """A small input took too much memory."""


@dataclass(frozen=True, slots=True)
class Target:
    """A decoder to fuzz. ``check`` feeds it one input, and raises if it fails.

    A decoder fails if it raises an undeclared exception, or returns a value that does not survive a round
    trip. ``what`` describes it in the report, ``seeds`` returns valid inputs, ``words`` is libFuzzer's
    dictionary, and ``around`` is a context entered before the first input.
    """

    name: str
    what: str
    check: Callable[[bytes], object]
    seeds: Callable[[], Iterable[bytes]]
    words: tuple[bytes, ...] = ()
    around: Callable[[], AbstractContextManager[object]] = nullcontext
    longest: int = MAX_INPUT_BYTES


def measured(check: Callable[[bytes], object]) -> Callable[[bytes], None]:
    """Wrap a check so that it also fails if an input takes too much CPU time or memory.

    The time limit must be exceeded three times in a row. Both are measured only if the wall clock, which is
    cheaper to read, shows a slow input.
    """

    def seconds(data: bytes) -> float:
        begin = thread_time()
        check(data)
        return thread_time() - begin

    highest = getrusage(RUSAGE_SELF).ru_maxrss

    def check_measured(data: bytes) -> None:
        nonlocal highest
        begin, most = perf_counter(), FREE_SECONDS + SECONDS_PER_BYTE * len(data)
        check(data)
        if (taken := perf_counter() - begin) < QUICK_SECONDS:
            return
        if taken > most and min(seconds(data), seconds(data), seconds(data)) > most:
            raise TooMuchWork(f"{len(data)} bytes take more than {most:.2f} s")
        before, highest = highest, getrusage(RUSAGE_SELF).ru_maxrss
        if highest - before > MAX_GROWTH_KIB:
            raise TooMuchMemory(f"{len(data)} bytes take {(highest - before) / 1024:.0f} MiB")

    return check_measured


def pieces(data: bytes) -> Iterator[bytes]:
    """Split an input into pieces, each prefixed with a two-byte length."""
    end = 0
    while len(data) - end > 2:
        begin = end + 2
        end = begin + int.from_bytes(data[end:begin])
        yield data[begin:end]


def joined(parts: Iterable[bytes]) -> bytes:
    """Join pieces into one input; the inverse of ``pieces``."""
    return b"".join(len(part).to_bytes(2) + part for part in parts)


def split_in_two(data: bytes) -> tuple[bytes, bytes]:
    """Split an input in two at the position given by its first byte, as a network might."""
    place = 1 + (len(data) - 1) * data[0] // 255 if data else 0
    return data[1:place], data[max(place, 1) :]


def mutated(data: bytes, random: Random) -> bytes:
    """Return the input with up to four spans replaced, deleted or duplicated."""
    found = bytearray(data)
    for _ in range(random.randrange(1, 5)):
        place, size = random.randrange(len(found) + 1), random.choice((1, 1, 2, 8))
        match random.randrange(3):
            case 0:
                found[place : place + size] = random.randbytes(size)
            case 1:
                del found[place : place + size]
            case _:
                found[place:place] = found[place : place + size]
    return bytes(found)
