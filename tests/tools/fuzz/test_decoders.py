"""Each decoder on what makes sense to it, on that with some bytes changed, and on what it once failed on."""

from random import Random

import pytest

from tests.tools.fuzz.catalogue import TARGETS, regressions
from tests.tools.fuzz.target import Target, changed

CHANGED = 200
"""Changed inputs for each decoder; ``--long`` takes fifty times as many."""


@pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS)
def test_a_decoder_takes_everything_or_refuses_it_by_its_own_error(target: Target, long: bool) -> None:
    random = Random(target.name)
    with target.around():
        seeds = list(target.seeds())
        for path in regressions(target):
            target.check(path.read_bytes())
        for data in (b"", *seeds):
            target.check(data)
        for _ in range(CHANGED * (50 if long else 1)):
            target.check(changed(random.choice(seeds), random))
