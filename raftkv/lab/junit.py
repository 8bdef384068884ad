"""Writer for JUnit XML, which CI systems display."""

from collections.abc import Sequence
from typing import NamedTuple
from xml.etree.ElementTree import Element, SubElement, tostring


class Case(NamedTuple):
    """One test case. ``result`` is failure, error, skipped, or "" for a pass.

    ``details`` are lines that follow the ``text`` of a result. ``output`` has lines that even a pass shows.
    """

    name: str
    result: str
    text: str
    details: Sequence[str] = ()
    output: Sequence[str] = ()


def suite(name: str, seconds: float, cases: Sequence[Case]) -> bytes:
    """Return a document with one test suite."""
    root = Element("testsuite", name=printable(name), time=f"{seconds:g}", tests=str(len(cases)))
    for total, result in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        root.set(total, str(sum(1 for case in cases if case.result == result)))
    for case in cases:
        element = SubElement(root, "testcase", classname=printable(name), name=printable(case.name))
        if case.result:
            outcome = SubElement(element, case.result, message=printable(case.text)[:200])
            outcome.text = printable("\n".join([case.text, *case.details]))
        if case.output:
            SubElement(element, "system-out").text = printable("\n".join(case.output))
    encoded: bytes = tostring(root, encoding="utf-8", xml_declaration=True)
    return encoded


def printable(text: str) -> str:
    """Escape the characters that XML forbids: control characters, surrogates and non-characters."""
    return "".join(char if _is_allowed(char) else f"\\u{ord(char):04x}" for char in text)


def _is_allowed(char: str) -> bool:
    if char < " ":
        return char in "\n\t"
    is_surrogate = "\ud800" <= char <= "\udfff"
    return not is_surrogate and char < "\ufffe"
