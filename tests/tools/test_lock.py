"""The pinned versions in ``requirements.txt`` and ``constraints.txt``."""

import re

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.tools.lock import CONSTRAINTS, EXTRAS, LOCK, PIP, PROJECT, pinned

pytestmark = pytest.mark.slow

WITHOUT_INTEL_MAC_WHEELS = {"bcrypt": "5.1", "cryptography": "49"}
"""The first versions that an Intel Mac would have to compile with Rust."""


def pins_of(name):
    return re.findall(rf"^{name}==(\S+)", LOCK.read_text(encoding="utf-8"), re.M)


def test_lock_file_satisfies_pyproject() -> None:
    """To fix a failure, run ``python -m tests.tools.lock``."""
    optional = PROJECT["project"]["optional-dependencies"]
    texts = (*PROJECT["project"]["dependencies"], *(text for extra in EXTRAS for text in optional[extra]))
    for text in (*texts, *PROJECT["build-system"]["requires"]):
        wanted = Requirement(text)
        assert any(wanted.specifier.filter(pins_of(canonicalize_name(wanted.name)))), text


def test_every_test_tool_is_pinned() -> None:
    optional, versions = PROJECT["project"]["optional-dependencies"], pinned(CONSTRAINTS)
    for text in {PIP, *optional["dev"], *optional["test"]} - {"raftkv[dev]"}:
        wanted = Requirement(text)
        assert versions[canonicalize_name(wanted.name)] in wanted.specifier, text
    assert "://" not in CONSTRAINTS.read_text(encoding="utf-8")


def test_the_test_tools_change_no_runtime_dependency() -> None:
    assert pinned().items() <= pinned(CONSTRAINTS).items()


def test_every_pin_has_a_hash_and_no_url() -> None:
    text = LOCK.read_text(encoding="utf-8")
    assert "://" not in text
    pins = re.split(r"^(?=\S+==)", text, flags=re.MULTILINE)[1:]
    assert len(pins) == len(pinned()) + len(WITHOUT_INTEL_MAC_WHEELS)
    assert all(re.search(r"--hash=sha256:[0-9a-f]{64}$", pin, re.MULTILINE) for pin in pins)


@pytest.mark.parametrize("file", [LOCK, CONSTRAINTS], ids=lambda file: file.name)
@pytest.mark.parametrize("system", ["darwin x86_64", "darwin arm64", "linux x86_64", "win32 AMD64"])
def test_only_an_intel_mac_gets_earlier_versions(file, system) -> None:
    machine = dict(zip(("sys_platform", "platform_machine"), system.split(), strict=True))
    for name, first_without_wheel in WITHOUT_INTEL_MAC_WHEELS.items():
        pins = map(Requirement, re.findall(rf"^{name}==[^\\\n]+", file.read_text(encoding="utf-8"), re.M))
        ((chosen,),) = (pin.specifier for pin in pins if not pin.marker or pin.marker.evaluate(machine))
        assert (Version(chosen.version) < Version(first_without_wheel)) == (system == "darwin x86_64")


@pytest.mark.parametrize("system", ["darwin x86_64", "darwin arm64", "linux x86_64", "win32 AMD64"])
def test_pip_chooses_versions_with_wheels_without_the_lock_file(system) -> None:
    machine = dict(zip(("sys_platform", "platform_machine"), system.split(), strict=True))
    texts = (*PROJECT["project"]["dependencies"], *PROJECT["project"]["optional-dependencies"]["certs"])
    applying = [one for one in map(Requirement, texts) if not one.marker or one.marker.evaluate(machine)]
    for name in WITHOUT_INTEL_MAC_WHEELS:
        (wanted,) = (one for one in applying if one.name == name)
        assert (pinned()[name] not in wanted.specifier) == (system == "darwin x86_64")
