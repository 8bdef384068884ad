"""The Raft project: a whole key-value store in any language, graded from outside in stages."""

from importlib.resources import files

STARTERS = {"python": "node.py", "go": "node.go"}
"""The starter's file name in each language."""


def task() -> str:
    """Return the task, as Markdown."""
    return files(__name__).joinpath("task.md").read_text(encoding="utf-8")


def starter(language: str) -> str:
    """Return the source of a key-value node without Raft."""
    return files(__name__).joinpath(f"{STARTERS[language]}.txt").read_text(encoding="utf-8")
