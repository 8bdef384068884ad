"""Descriptors that a forked child must not keep.

A child gets all of its parent's descriptors, but none of the threads that would close them. It would keep a
port bound, a connection open or a directory locked for as long as it lives.
"""

import os
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary

_owners: WeakKeyDictionary[Any, Callable[[Any], Iterable[int]]] = WeakKeyDictionary()
_pipes: dict[int, tuple[int, int]] = {}
"""For each forking thread, the pipe on which its child reports that it has released the descriptors."""


def keep_from_children[T](owner: T, descriptors: Callable[[T], Iterable[int]]) -> None:
    """While ``owner`` exists, make ``descriptors(owner)`` refer to the null device in every forked child.

    The fork returns in the parent only after that, so the parent can close and reopen at once.
    """
    _owners[owner] = descriptors


def _before() -> None:
    if _owners:
        _pipes[threading.get_ident()] = os.pipe()


def _in_parent() -> None:
    if (pipe := _pipes.pop(threading.get_ident(), None)) is not None:
        reader, writer = pipe
        os.close(writer)
        try:
            os.read(reader, 1)  # or end of file, if the fork failed
        finally:
            os.close(reader)


def _in_child() -> None:
    if (pipe := _pipes.pop(threading.get_ident(), None)) is None:
        return
    try:
        null = os.open(os.devnull, os.O_RDWR)
        for owner, descriptors in list(_owners.items()):
            for descriptor in descriptors(owner):
                os.dup2(null, descriptor, inheritable=False)  # its object may still close that number
        os.close(null)
    finally:
        _owners.clear()
        _, to_parent = pipe
        with suppress(OSError):
            os.write(to_parent, b".")
        for reader, writer in (pipe, *_pipes.values()):
            os.close(reader)
            os.close(writer)
        _pipes.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=_in_parent, after_in_child=_in_child)
