"""Answers to exercise 14 that are marked with a twist, as ``learn start 14 --twist`` does."""

import json
from pathlib import Path

from raftkv.classroom.exercise import lessons

STANDARD = lessons()[14].answer


def marked(twist: str, directory: Path, source: str = "") -> str:
    """Write an answer, by default the twist's reference, and return its value of ``--core``."""
    directory.mkdir(exist_ok=True)
    file = directory / "ex14_cluster.py"
    file.write_text(source or lessons()[14].twisted(twist).answer, encoding="utf-8")
    (directory / "learn.json").write_text(json.dumps({"ex14_cluster": {"twist": twist}}))
    return f"{file}:MyRaft"
