"""The excerpt of a crashed node's log has the error's message, wherever its language prints that."""

import pytest

from raftkv.lab.chaos.log_excerpt import log_excerpt

TRACES = {
    "Go": ("panic: assignment to entry in nil map", "main.step()\n\t/src/main.go:7 +0x1d"),
    "Go's runtime": ("fatal error: concurrent map writes", "main.step()\n\t/src/main.go:7 +0x1d"),
    "Rust": ("thread 'main' panicked at main.rs:7:5:\nindex out of bounds", "   1: step\n      at main.rs:7"),
    "Java": ("java.lang.NullPointerException", "\tat Node.step(Node.java:7)"),
    "JavaScript": ("TypeError: log is undefined", "    at step (node.js:7:5)"),
    "Ruby": ("raft.rb:7:in `step': undefined method", "\tfrom raft.rb:9:in `run'"),
}


@pytest.mark.parametrize("language", TRACES)
def test_the_message_before_a_stack_trace_is_shown_once(language):
    message, frame = TRACES[language]
    for depth in range(1, 30):
        log = "\n".join(["panic: before a restart", *["ready"] * 20, message, *[frame] * depth, "the end"])
        excerpt = log_excerpt(log, max_lines=10, max_chars=1000)
        assert (excerpt.count(message), "restart" in excerpt) == (1, False)
        assert excerpt.endswith("the end")
        assert len(excerpt.splitlines()) <= 17


def test_a_log_without_such_a_trace_gives_only_its_end():
    assert log_excerpt("a\nb\nc\n", max_lines=2) == "b\nc"
    assert log_excerpt("abcdef", max_lines=2, max_chars=3) == "def"
    assert log_excerpt("", max_lines=2) == ""
