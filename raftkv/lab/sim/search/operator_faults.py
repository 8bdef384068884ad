"""Generates an operator's requests: at any member, several at a time, and preferably during other faults."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from raftkv.lab.sim.scenario import SAFETY_END, Fault, Scenario

FIRST_SECONDS = 5.5
"""The earliest time of most requests. Until five seconds have passed, no peer counts as active."""

LAST_SECONDS = 8.0
"""No request starts this close to healing, so that its retries have ended by then."""

Words = tuple[str, ...]


def with_operator_requests(scenario: Scenario) -> Scenario:
    """Add operator requests to a scenario, unless it is too short."""
    random = Random(f"{scenario.seed}:operator")
    last = (scenario.heal.at if scenario.heal is not None else SAFETY_END) - LAST_SECONDS
    if last <= FIRST_SECONDS:
        return scenario
    during = [fault.at for fault in scenario.faults if FIRST_SECONDS <= fault.at < last - 1]
    faults = list(scenario.faults)
    for _ in range(random.randint(3, 8)):
        at = random.uniform(FIRST_SECONDS, last - 1)
        if during and random.random() < 0.5:
            at = random.choice(during) + random.choice((0.0, 0.1, 0.3))
        for delay, kind, words, seconds in _Burst(random, scenario.nodes).draw():
            faults.append(Fault(round(at + delay, 3), kind, words, seconds))
    options = {**scenario.options, "max-learners": random.choice(("1", "1", "2"))}
    return replace(scenario, faults=tuple(sorted(faults, key=lambda fault: fault.at)), options=options)


class _Burst:
    """Generates a few related requests, each as its delay, fault kind, arguments and duration."""

    def __init__(self, random: Random, nodes: int) -> None:
        self._random = random
        self._founders = [f"n{number}" for number in range(1, nodes + 1)]
        self._joiners = [f"n{number}" for number in range(nodes + 1, nodes + 3)]

    def draw(self) -> Iterator[tuple[float, str, Words, float]]:
        """Yield the requests, and the partition that makes them unsafe, if any."""
        random, founders = self._random, self._founders
        joiner, what = random.choice(self._joiners), random.random()
        if what < 0.15:  # a learner that lags
            yield 0.0, "cut", tuple(f"{one}>{joiner}" for one in founders), 1.5
            yield self._member(0.0, "add-learner", joiner)
            yield self._member(random.uniform(0.2, 1), "promote", joiner)
        elif what < 0.35:  # a change that costs the quorum, because other voters are unreachable
            away = random.sample(founders, (len(founders) - 1) // 2)
            links = [(one, other) for one in away for other in founders if other not in away]
            if links:
                yield 0.0, "cut", tuple(f"{a}>{b}" for link in links for a, b in (link, link[::-1])), 1.0
            yield self._member(0.2, *random.choice((("remove", self._anyone()), ("add-voter", joiner))))
        elif what < 0.42:  # down to the last voter
            for turn, name in enumerate(random.sample(founders, len(founders))):
                yield 0.2 * turn, "remove", (name,), 0.0
                yield 1.0, "member", (name, "remove", name), 0.0
        elif what < 0.55:  # a removed id
            yield self._member(0.0, "add-learner", joiner)
            yield self._member(0.3, "remove", joiner)
            yield self._member(random.choice((0.3, 0.6)), "add-learner", joiner)
        elif what < 0.7:
            yield self._member(0.0, "add-learner", joiner)
            target = random.choice((joiner, self._anyone()))
            yield from ((0.4, "move-leader", (via, target), 0.0) for via in founders)
            yield 0.0, "compact-future", (random.choice(founders),), 0.0
        else:
            for _ in range(random.randint(2, 4)):
                yield self._member(random.choice((0.0, 0.0, 0.002, 0.05)), *self._any_change())

    def _anyone(self) -> str:
        return self._random.choice(self._founders + self._joiners)

    def _any_change(self) -> Words:
        random = self._random
        change = random.choice(("add-learner", "add-learner", "add-voter", "promote", "remove", "update"))
        target = random.choice((self._anyone(), random.choice(self._joiners)))
        takes_url = change == "update" or (change.startswith("add") and random.random() < 0.3)
        return (change, target, self._anyone()) if takes_url else (change, target)

    def _member(self, delay: float, *words: str) -> tuple[float, str, Words, float]:
        return delay, "member", (self._random.choice(self._founders), *words), 0.0
