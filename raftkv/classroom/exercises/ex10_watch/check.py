"""The check for the watch hub, with slow and reconnecting clients that verify what they receive."""

from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.exercises.ex10_watch.hub import Change, Hub, HubWithoutRules
from raftkv.classroom.script import Broken, Stage
from raftkv.classroom.script_check import ScriptCheck, read_properties
from raftkv.errors import Compacted
from raftkv.lab.rafttest.cluster import Impossible

BUFFER_BATCHES = 2
"""Capacity of a client's buffer, in batches, unless ``hub 1`` sets it."""

VERBS = ("put", "put", "put", "put", "watches", "compact", "reads", "reads", "resumes", "resumes")
"""The commands of a random script, each as often as it should be drawn."""

MAX_WATCHERS = 3
"""Watchers in a random script. In place of a further one, one of them reads."""

PROPERTIES = read_properties(Path(__file__).with_name("cases.txt"))


class Client:
    """A watcher that checks each batch against the changes that it should receive next."""

    def __init__(self, stage: HubStage, name: str, prefix: str, revision: int) -> None:
        self._stage, self.name, self._prefix = stage, name, prefix
        self.next = self._start = revision
        self.free_slots = stage.capacity
        self.gap = "tells_what_is_new" if revision > stage.revision else "past_then_new"
        """The property that a missing change violates, given what this watcher has been through."""
        self.is_live = False  # resumed, and its buffer has not overflowed since

    def wants(self, change: Change) -> bool:
        return change.key.startswith(self._prefix)

    def expected(self) -> list[Change]:
        """Return the changes that this watcher should still receive."""
        return [change for change in self._stage.all if change.revision >= self.next and self.wants(change)]

    def take(self, changes: Sequence[Change]) -> bool:
        """See ``Watcher``. A violation is stored, not raised, so that the student's method can finish."""
        if not changes:
            return True
        if not self.free_slots:
            self.is_live = False
            # The property to report if a change is missing later.
            self.gap = "no_gap" if self._stage.is_publishing else "more_than_fits"
            self._stage.lines.append(f"{self.name}'s buffer is too full for {_describe(changes)}")
            return False
        self.free_slots -= 1
        self._stage.lines.append(f"{self.name} receives {_describe(changes)}")
        self._stage.violation = self._stage.violation or self._violation(changes)
        self.next = changes[-1].revision + 1
        return True

    def _violation(self, changes: Sequence[Change]) -> Broken | None:
        """Return what is wrong with a batch that this watcher has just received, or None.

        The first check that fails decides which property is reported. ``self.next`` is the revision that
        the watcher needs next, and ``self.gap`` names the property that a missing change violates.
        """
        if self.next <= changes[0].revision < self._stage.oldest:
            got = f"{self.name} receives {_describe(changes)}, which the history no longer has"
            return Broken(
                PROPERTIES["no_queue"], got, expected=f"{self.name} receives nothing until it resumes."
            )
        expected = self.expected()
        rest = expected[len(changes) :]
        if not all(map(self.wants, changes)):
            claim = "only_its_keys"
        elif changes[0].revision < self._start:
            claim = "not_before_its_time"
        elif changes[0].revision < self.next or len(set(changes)) < len(changes):
            claim = "no_double"
        elif list(changes) != sorted(changes, key=lambda change: change.revision):
            claim = "in_order"
        elif list(changes) != expected[: len(changes)]:
            claim = self.gap
        elif rest and rest[0].revision == changes[-1].revision:
            claim = "whole_revisions"
        else:
            return None
        return self.broken(claim, _describe(changes))

    def broken(self, claim: str, got: str) -> Broken:
        """Return the violation of a property, given what this watcher received."""
        expected = self.expected()
        following = _describe([one for one in expected if one.revision == expected[0].revision]) or "nothing"
        return Broken(
            PROPERTIES[claim],
            f"{self.name} receives {got}",
            expected=f"{self.name} receives {following} next.",
        )


def _describe(changes: Sequence[Change]) -> str:
    return " ".join(f"{key}@{revision}" for revision, key in changes)


class HubStage:
    """Test harness with a store, the student's hub and its clients."""

    def __init__(self, code: type[HubWithoutRules], capacity: int = BUFFER_BATCHES) -> None:
        self.capacity, self.is_publishing = capacity, False
        self.lines: list[str] = []
        self.violation: Broken | None = None
        self.all: list[Change] = []
        self.revision = 0
        self.clients: dict[str, Client] = {}
        self._hub = code()

    @property
    def oldest(self) -> int:
        """The oldest revision that has not been compacted."""
        return self._hub.oldest

    def do(self, command: str) -> None:
        """Run one command.

        ``put a1 b1`` is one transaction. ``w1 watches a from 3`` starts a watcher. ``w1 reads`` empties its
        buffer. ``w1 resumes`` continues after a broken connection or a full buffer. ``compact 4`` discards
        the history before revision 4.
        """
        self.lines.clear()
        self.is_publishing = command.startswith("put")
        match command.split():
            case ["put", *keys]:
                self._put(keys)
            case ["compact", revision] if self._hub.oldest < int(revision) <= self.revision:
                self._hub.oldest = int(revision)
                self._hub.history = [one for one in self._hub.history if one.revision >= int(revision)]
            case [name, "watches", prefix, "from", revision] if name not in self.clients:
                prefix = "" if prefix == "all" else prefix
                self.clients[name] = Client(self, name, prefix, int(revision))
                self._resume(self.clients[name])
            case [name, "reads"] if name in self.clients:
                self.clients[name].free_slots = self.capacity
            case [name, "resumes"] if name in self.clients:
                self._resume(self.clients[name])
            case _:
                raise Impossible(command)
        self._verify()

    def _put(self, keys: Sequence[str]) -> None:
        self.revision += 1
        changes = [Change(self.revision, key) for key in keys]
        self.all += changes
        self._hub.history += changes
        self._hub.publish(changes)

    def _resume(self, client: Client) -> None:
        """Resume a watcher. The hub must raise Compacted exactly if the watcher's next revision is gone."""
        client.is_live = True
        revision = client.next
        is_compacted = client.next < self._hub.oldest
        try:
            self._hub.resume(client, client.next)
        except Compacted as error:
            if not is_compacted:
                expected = f"{client.name} may start at revision {client.next}, which is not compacted."
                raise Broken(
                    PROPERTIES["oldest_is_there"], "resume raises Compacted", expected=expected
                ) from error
            self.lines.append(f"{client.name} gets Compacted for revision {client.next}")
            client.is_live, client.next = False, self.revision + 1  # it reads all keys again
        else:
            if is_compacted:
                self.violation = Broken(
                    PROPERTIES["compacted_is_an_error"],
                    "it returns",
                    expected=f"resume raises Compacted for revision {revision}.",
                )

    def _verify(self) -> None:
        """Raise a stored violation, or report a change that a live watcher did not receive."""
        if self.violation is not None:
            raise self.violation
        for client in self.clients.values():
            if client.is_live and client.expected():
                raise client.broken(claim=client.gap, got="nothing")

    def status(self) -> list[str]:
        return [f"{one.name} waits for revision {one.next}" for one in self.clients.values()]


class WatchCheck(ScriptCheck):
    """The check for a class ``MyHub``."""

    blames = dict.fromkeys(("past_then_new", "more_than_fits", "compacted_is_an_error"), "resume")
    runs = "publish and resume"

    def __init__(self, cases: Path) -> None:
        super().__init__("MyHub", HubWithoutRules, ("publish", "resume"), Hub, cases, seeds=60)

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> HubStage:
        _hub, *capacity = begin.split()  # "hub" or "hub 3"
        return HubStage(code, *map(int, capacity))

    def short_scripts(self) -> Iterator[tuple[str, ...]]:
        """Yield short scripts: first with one watcher, and then with two.

        A script has a history of puts, the start of the watcher, a ``sequel`` of further commands, and an
        ``ending`` that shows if the watcher is still served. ``hub 1`` gives each buffer room for one batch,
        so that it is full soon.
        """
        ending = "w1 reads", "put a1", "w1 reads", "w1 resumes"
        moves: tuple[str, ...] = "put a1 a2 b1", "put b1", "w1 reads", "w1 resumes"
        histories = (), ("a1",), ("a1 a2", "b1"), ("b1", "a1", "a1 a2")  # the keys of each revision
        for sequel_length, history in product((0, 1, 3), histories):
            last = len(history)
            for oldest, revision in product(range(1, max(1, last) + 1), range(1, last + 3)):
                setup = [f"put {keys}" for keys in history]
                if oldest > 1:
                    setup.append(f"compact {oldest}")
                is_compacted = revision < oldest  # then the watch is refused, and needs no sequel
                for sequel in product(moves, repeat=0 if is_compacted else sequel_length):
                    yield "hub 1", *setup, f"w1 watches a from {revision}", *sequel, *ending
                    if sequel_length < 2:
                        yield "hub 3", *setup, f"w1 watches all from {revision}", *sequel, *ending

        moves = "put a1", "put b1", "w1 reads", "w2 reads", "compact 3"
        for first, second in (("a", "all"), ("all", "b")):
            for sequel in product(moves, repeat=4):
                yield "hub 1", f"w1 watches {first} from 1", f"w2 watches {second} from 1", *sequel, *ending

    def begin(self, seed: int) -> str:
        return "hub"

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        assert isinstance(stage, HubStage), "see stage()"
        for _ in range(60):
            yield self._draw_one(rng, stage)

    def _draw_one(self, rng: Random, stage: HubStage) -> str:
        """Return a random command. A new watcher may start in the past, or at a future revision."""
        names = [*stage.clients]
        verb = rng.choice(VERBS)
        if verb == "put":
            return "put " + " ".join(rng.sample(("a1", "a2", "b1"), rng.choice((1, 1, 2, 3))))
        if not names or (verb == "watches" and len(names) < MAX_WATCHERS):
            prefix = rng.choice(("a", "b", "all"))
            return f"w{len(names) + 1} watches {prefix} from {rng.randrange(1, stage.revision + 4)}"
        if verb == "compact":
            return f"compact {rng.randrange(stage.revision + 1)}"
        return f"{rng.choice(names)} {'resumes' if verb == 'resumes' else 'reads'}"
