"""Does to the files exactly what a refusal advises for keeping the member's data."""

import re
import shutil
from pathlib import Path

DELETE = re.compile(r"To keep raftkv's data, delete (.+?)(?:\. |$)")
MOVE_AWAY = re.compile(r"has all writes: move (\S+) away")


def follow_advice(refusal):
    """Return whether the refusal has such advice. Its paths must have no spaces."""
    match = DELETE.search(refusal) or MOVE_AWAY.search(refusal)
    paths = [Path(word) for word in match[1].split() if word != "and"] if match else []
    for path in paths:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
    return bool(paths)
