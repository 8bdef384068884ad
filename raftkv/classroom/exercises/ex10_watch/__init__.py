"""Exercise 10: a resumable stream of changes."""

from pathlib import Path

from raftkv.classroom.exercise import Exercise
from raftkv.classroom.exercises.ex10_watch.check import WatchCheck
from raftkv.classroom.exercises.ex10_watch.hub import Change, HubWithoutRules, Watcher
from raftkv.errors import Compacted

__all__ = ["Change", "Compacted", "HubWithoutRules", "Watcher"]

CHECK = WatchCheck(Path(__file__).with_name("cases.txt"))

EXERCISE = Exercise(
    "Watch",
    seam="two methods of a watch hub",
    minutes=60,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)
