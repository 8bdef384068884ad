"""Does to the files exactly what a refusal advises for keeping the member's data."""

import re
import shutil
from pathlib import Path

from raftkv.platform import console


def follow_advice(refusal):
    """Return whether the refusal has such advice."""
    if match := re.search(r"To keep raftkv's data, delete (.+)", refusal):
        for path in console.split(match[1]):
            Path(path).unlink()
    elif match := re.search(r"has all writes: move (.+) away", refusal):
        shutil.rmtree(match[1])
    return match is not None
