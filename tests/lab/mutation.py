"""One-line bugs for tests of the lab's checks."""

from raftkv.lab.mutants.mutant import Patch, edit


def mutate(monkeypatch, owner, name, old, new):
    """Replace ``old`` by ``new`` in the source of one method, until the test ends."""
    monkeypatch.setattr(owner, name, vars(owner)[name])  # so that it restores the method
    edit(owner, name, old, new)(Patch())
