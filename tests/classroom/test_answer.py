"""What is seen of a student's file while it runs."""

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
def test_a_stream_in_memory_is_no_file(tmp_path: Path, expression: str, impure: str) -> None:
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


def test_an_endless_loop_looks_alike_wherever_it_is_stopped(tmp_path: Path) -> None:
    file = tmp_path / "x.py"
    file.write_text(ENDLESS, encoding="utf-8")
    answer = load(file)
    assert isinstance(answer, Answer)
    told: list[str] = []
    watch = CallTracer(file)
    watch.tell = told.append
    with pytest.raises(Endless) as stopped, watch, no_endless_call(file):
        answer.module.rule()
    assert place_of(stopped.value, file) == "x.py:6 rule"
    assert told == ["x.py rule did not return"]  # though nearly all of the time is the watch's own
