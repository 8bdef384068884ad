"""``raftkv sbom``: a software bill of materials with the versions and licences of raftkv's dependencies.

The format is CycloneDX 1.6 (https://cyclonedx.org/docs/1.6/json/). The data comes from the metadata of the
installed packages. There is no network access, and the same packages always give the same output.
"""

import argparse
import re
from importlib.metadata import Distribution, PackageNotFoundError, distribution
from typing import Any

from raftkv.cli.exits import Exit
from raftkv.cli.output import print_json
from raftkv.errors import ConfigError

ROOT = "raftkv"
DEVELOPMENT_EXTRAS = frozenset({"dev", "docs", "test"})
"""Development extras, which are not runtime dependencies."""

_NAME = re.compile(r"([A-Za-z0-9._-]+)\s*(?:\[([^]]*)\])?")
_EXTRA = re.compile(r"""extra == ["']([^"']+)""")
_LICENCE = "License :: "


def run(arguments: argparse.Namespace) -> int:
    """Print the bill of materials. Raises ConfigError if raftkv is not installed."""
    try:
        found, needs = _installed()
    except PackageNotFoundError as error:
        raise ConfigError(
            "raftkv is not installed, so it has no package metadata; run pip install first"
        ) from error
    components = [_component(one) for name, one in sorted(found.items()) if name != ROOT]
    print_json(
        {
            "bomFormat": "CycloneDX",
            "specVersion": "1.6",
            "version": 1,
            "metadata": {"component": {**_component(found[ROOT]), "type": "application"}},
            "components": components,
            "dependencies": [
                {
                    "ref": _package_url(one),
                    "dependsOn": [
                        _package_url(found[other]) for other in sorted(needs[name]) if other in found
                    ],
                }
                for name, one in sorted(found.items())
            ],
        }
    )
    return Exit.OK


def _installed() -> tuple[dict[str, Distribution], dict[str, set[str]]]:
    """Return raftkv and its installed transitive dependencies by name, and each one's direct dependencies.

    Dependencies of extras are included if they are installed, because raftkv then uses them. Raises
    PackageNotFoundError if raftkv itself is not installed.
    """
    found, needs = dict[str, Distribution](), dict[str, set[str]]()
    extras = frozenset(distribution(ROOT).metadata.get_all("Provides-Extra") or ()) - DEVELOPMENT_EXTRAS
    waiting, seen = [(ROOT, extras)], set[tuple[str, frozenset[str]]]()
    while waiting:
        asked = name, extras = waiting.pop()
        if asked in seen:
            continue
        seen.add(asked)
        try:
            found[name] = distribution(name)
        except PackageNotFoundError:
            continue
        needed = _requirements(found[name], extras)
        needs.setdefault(name, set()).update(other for other, _ in needed)
        waiting += needed
    return found, needs


def _requirements(package: Distribution, extras: frozenset[str]) -> list[tuple[str, frozenset[str]]]:
    """Return a package's requirements under ``extras``, each as a name and its required extras."""
    needed = []
    for text in package.requires or ():
        extra = _EXTRA.search(text)
        if (extra is None or extra[1] in extras) and (match := _NAME.match(text)):
            theirs = frozenset(part.strip() for part in (match[2] or "").split(",") if part.strip())
            needed.append((_normalize(match[1]), theirs))
    return needed


def _normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _package_url(package: Distribution) -> str:
    return f"pkg:pypi/{_normalize(package.metadata['Name'])}@{package.version}"


def _component(package: Distribution) -> dict[str, Any]:
    address = _package_url(package)
    return {
        "type": "library",
        "bom-ref": address,
        "name": _normalize(package.metadata["Name"]),
        "version": package.version,
        "purl": address,
        "licenses": _licences(package),
    }


def _licences(package: Distribution) -> list[dict[str, Any]]:
    """Return a package's licences: its SPDX expression, or else its classifiers or License field."""
    metadata = package.metadata
    if "License-Expression" in metadata:
        return [{"expression": metadata["License-Expression"]}]
    classifiers = [text for text in metadata.get_all("Classifier") or () if text.startswith(_LICENCE)]
    names = [text.rpartition(" :: ")[2] for text in classifiers] or metadata.get_all("License") or ["unknown"]
    return [{"license": {"name": name.partition("\n")[0]}} for name in names]
