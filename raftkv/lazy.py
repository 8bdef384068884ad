"""Lazy imports for packages, so that a command loads only the submodules that it uses."""

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any


def importing(package: str, places: Mapping[str, str]) -> Callable[[str], Any]:
    """Return a package's ``__getattr__``.

    ``places`` maps each exported name to the submodule that defines it, or to the full name of a module
    elsewhere in raftkv.
    """

    def find(name: str) -> Any:
        if name not in places:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        place = places[name]
        return getattr(import_module(place if place.startswith("raftkv.") else f"{package}.{place}"), name)

    return find
