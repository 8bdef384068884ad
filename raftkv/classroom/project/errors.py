"""The error of a grading that says nothing about the node."""

from raftkv.errors import RaftKvError


class NoVerdict(RaftKvError):
    """The grader could not test the node, through a fault of its own or of the machine."""
