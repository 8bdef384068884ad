"""What is known of a decoder that is to be fuzzed, and what every input is held to."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from random import Random
from resource import RUSAGE_SELF, getrusage
from time import perf_counter, thread_time

LONGEST = 4096
"""Bytes of an input, unless a target says otherwise."""

FREE_SECONDS, SECONDS_A_BYTE = 0.1, 0.0002
"""An input may take so much processor time: a hundred times what the slowest decoder needs."""

MOST_KIB = 48 * 1024
"""So much may the memory of the process grow by one input."""

QUICK_SECONDS = 0.0005
"""So much memory can't even be touched in this time, so there is no need to ask for it."""


class TooMuchWork(AssertionError):
    """A few bytes keep a decoder busy."""


class TooMuchMemory(AssertionError):
    """A few bytes take a lot of memory."""


@dataclass(frozen=True, slots=True)
class Target:
    """One decoder. ``check`` gives it an input, and returns unless it fails.

    It fails by any exception but those that the decoder declares, and by a value that does not survive being
    encoded and decoded again. ``what`` is for people; ``seeds`` are inputs that make sense; ``words`` are put
    into others; ``around`` is entered before the first one.
    """

    name: str
    what: str
    check: Callable[[bytes], object]
    seeds: Callable[[], Iterable[bytes]]
    words: tuple[bytes, ...] = ()
    around: Callable[[], AbstractContextManager[object]] = nullcontext
    longest: int = LONGEST


def measured(check: Callable[[bytes], object]) -> Callable[[bytes], None]:
    """Return a check that also fails where an input takes too much time or memory.

    Time is that of the processor, and counts only when it is taken three times in a row. Both are looked at
    only where the clock, which is asked faster, says that there may be too much.
    """

    def seconds(data: bytes) -> float:
        begin = thread_time()
        check(data)
        return thread_time() - begin

    highest = getrusage(RUSAGE_SELF).ru_maxrss

    def check_measured(data: bytes) -> None:
        nonlocal highest
        begin, most = perf_counter(), FREE_SECONDS + SECONDS_A_BYTE * len(data)
        check(data)
        if (taken := perf_counter() - begin) < QUICK_SECONDS:
            return
        if taken > most and min(seconds(data), seconds(data), seconds(data)) > most:
            raise TooMuchWork(f"{len(data)} bytes take more than {most:.2f} s")
        before, highest = highest, getrusage(RUSAGE_SELF).ru_maxrss
        if highest - before > MOST_KIB:
            raise TooMuchMemory(f"{len(data)} bytes take {(highest - before) / 1024:.0f} MiB")

    return check_measured


def pieces(data: bytes) -> Iterator[bytes]:
    """Take an input apart that stands for several: each has its length before it, two bytes."""
    end = 0
    while len(data) - end > 2:
        begin = end + 2
        end = begin + int.from_bytes(data[end:begin])
        yield data[begin:end]


def joined(parts: Iterable[bytes]) -> bytes:
    """Return the input that ``pieces`` takes apart."""
    return b"".join(len(part).to_bytes(2) + part for part in parts)


def in_two(data: bytes) -> tuple[bytes, bytes]:
    """Cut an input where its first byte says: what arrives in pieces may be cut anywhere."""
    place = 1 + (len(data) - 1) * data[0] // 255 if data else 0
    return data[1:place], data[max(place, 1) :]


def changed(data: bytes, random: Random) -> bytes:
    """Return an input with up to four places flipped, cut out or doubled."""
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
