"""The part of a node's log that a report shows."""

import re

MAX_LINE_CHARS = 1000
"""A longer line of a stack trace is truncated."""

TRACE_LINES = 6
"""Lines that are shown from the start of a stack trace. In Go, they reach to the innermost call."""

_TRACE_START = re.compile(
    r"^(panic: |fatal error: )"  # Go
    r"|^thread '.* panicked at "  # Rust
    r"|^\S.*\n[ \t]+(at|from) ",  # Java, JavaScript, C# and Ruby
    re.MULTILINE,
)


def log_excerpt(log: str, max_lines: int, max_chars: int | None = None) -> str:
    """Return the end of a log, after the start of its last stack trace if that would be cut off.

    Unlike Python, most languages print an error's message before its stack trace.
    """
    lines = log.splitlines()
    log, end = "\n".join(lines), "\n".join(lines[-max_lines:])
    if max_chars is not None:
        end = end[-max_chars:]
    end_offset = len(log) - len(end)
    trace_offset = max((found.start() for found in _TRACE_START.finditer(log)), default=end_offset)
    omitted = log[trace_offset:end_offset].splitlines()
    start = [line[:MAX_LINE_CHARS] for line in omitted[:TRACE_LINES]]
    if start == omitted:
        return log[trace_offset:end_offset] + end
    return "\n".join([*start, "...", end])
