"""One-line bugs for tests of the lab's checks."""

from raftkv.lab.mutants.mutant import Patch, edit


class UndoneByPytest(Patch):
    """A patch whose replacements last until the test ends."""

    def __init__(self, monkeypatch):
        super().__init__()
        self._monkeypatch = monkeypatch

    def set(self, owner, name, value):
        self.get(owner, name)  # raises if the name is gone
        self._monkeypatch.setattr(owner, name, value)


def mutate(monkeypatch, owner, name, old, new):
    """Replace ``old`` by ``new`` in the source of one method, until the test ends."""
    edit(owner, name, old, new)(UndoneByPytest(monkeypatch))
