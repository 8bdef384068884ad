"""The ``Mutant`` type, and the patching that installs and removes a mutant."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple


class Patch:
    """A set of attribute replacements that can be undone."""

    def __init__(self) -> None:
        self._before: list[tuple[Any, str, Any]] = []

    def set(self, owner: Any, name: str, value: Any) -> None:
        """Replace an attribute that a class or module defines itself.

        Raises AttributeError if it does not, which means that the mutated code was renamed or removed.
        """
        if name not in vars(owner):
            raise AttributeError(f"cannot patch {owner.__name__}.{name}: it is not defined there")
        self._before.append((owner, name, vars(owner)[name]))
        setattr(owner, name, value)

    def restore(self) -> None:
        """Undo all replacements, in reverse order."""
        while self._before:
            owner, name, value = self._before.pop()
            setattr(owner, name, value)


class Mutant(NamedTuple):
    """One deliberate bug, which ``apply`` patches in.

    ``caught_by`` lists name prefixes of the checks that are expected to catch it. ``remark`` is added to the
    mutant's row in the report.
    """

    id: str
    text: str
    apply: Callable[[Patch], None]
    caught_by: tuple[str, ...] = ()
    remark: str = ""

    def expects_check(self, check: str) -> bool:
        """Return whether ``check`` is expected to catch this mutant. With no ``caught_by``, any check is."""
        return not self.caught_by or any(check.startswith(name) for name in self.caught_by)


@contextmanager
def installed(mutant: Mutant) -> Iterator[None]:
    """Install a mutant in this process for the duration of the context."""
    patch = Patch()
    try:
        mutant.apply(patch)
        yield
    finally:
        patch.restore()
