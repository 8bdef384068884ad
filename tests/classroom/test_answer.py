"""Tracing and interrupting a student's code."""

from pathlib import Path

import pytest

from raftkv.classroom.answer import Answer, CallTracer, Endless, load, no_endless_call, place_of


@pytest.mark.parametrize(
    ("expression", "impure"),
    [
        ("io.BytesIO(b'a').read()", ""),
        ("io.StringIO('a').read()", ""),
        ("open(__file__).close()", "open() was called"),
    ],
)
def test_in_memory_streams_are_not_reported_as_file_access(
    tmp_path: Path, expression: str, impure: str
) -> None:
    file = tmp_path / "x.py"
    file.write_text(f"import io\n\n\ndef rule():\n    {expression}\n", encoding="utf-8")
    answer = load(file)
    assert isinstance(answer, Answer)
    watch = CallTracer(file)
    with watch:
        answer.module.rule()
    assert watch.impure == impure


ENDLESS = """\
def nothing():
    pass


def rule():
    while True:
        nothing()
        nothing()
"""


def test_an_infinite_loop_is_reported_at_its_first_line(tmp_path: Path) -> None:
    file = tmp_path / "x.py"
    file.write_text(ENDLESS, encoding="utf-8")
    answer = load(file)
    assert isinstance(answer, Answer)
    output: list[str] = []
    watch = CallTracer(file)
    watch.tell = output.append
    with pytest.raises(Endless) as stopped, watch, no_endless_call(file):
        answer.module.rule()
    assert place_of(stopped.value, file) == "x.py:6 rule"
    assert output == ["x.py rule did not return"]  # although most of the time is spent in the tracer
