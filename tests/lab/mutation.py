"""One-line bugs for tests of the lab's checks."""

import inspect
import textwrap


def mutate(monkeypatch, owner, name, old, new):
    """Replace ``old`` by ``new`` in the source of one method, until the test ends."""
    function = vars(owner)[name]
    source = inspect.getsource(function)
    assert source.count(old) == 1, f"{old!r} must occur once in {name}"
    defined = {}
    exec(textwrap.dedent(source.replace(old, new)), function.__globals__, defined)
    monkeypatch.setattr(owner, name, defined[name])
