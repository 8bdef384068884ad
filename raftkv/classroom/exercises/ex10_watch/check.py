"""The check for the watch hub, with slow and reconnecting clients that verify what they receive."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.claims import Claim
from raftkv.classroom.exercises.ex10_watch.hub import Change, Hub, HubWithoutRules
from raftkv.classroom.script import Broken, Stage
from raftkv.classroom.script_check import ScriptCheck
from raftkv.errors import Compacted
from raftkv.lab.rafttest.cluster import Impossible

BUFFER_BATCHES = 2
"""Capacity of a client's buffer, in batches. When it is full, ``take`` returns False."""

SECTION = "watch"

NO_GAP = Claim("no_gap", SECTION, "A watcher receives every change to its keys from its start revision on.")
NO_DOUBLE = Claim(
    "no_double", SECTION, "A watcher receives no change twice, and none from before its start revision."
)
IN_ORDER = Claim("in_order", SECTION, "Changes are delivered in revision order.")
WHOLE = Claim("whole_revisions", SECTION, "The changes of one revision are delivered together.")
ITS_KEYS = Claim("only_its_keys", SECTION, "A watcher receives only changes to the keys that it watches.")
IS_ERROR = Claim(
    "compacted_is_an_error", SECTION, "A watcher that requests a compacted revision gets Compacted."
)


class Client:
    """A watcher that checks each batch against the changes that it should receive next."""

    def __init__(self, stage: "HubStage", name: str, prefix: str, revision: int) -> None:
        self._stage, self.name, self._prefix = stage, name, prefix
        self.next = revision
        self.free_slots = BUFFER_BATCHES
        self.is_live = False  # resumed, and its buffer has not overflowed since

    def wants(self, change: Change) -> bool:
        """See ``Watcher``."""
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
            self._stage.lines.append(f"{self.name}'s buffer is too full for {_describe(changes)}")
            return False
        self.free_slots -= 1
        self._stage.lines.append(f"{self.name} receives {_describe(changes)}")
        self._stage.violation = self._stage.violation or self._violation(changes)
        self.next = changes[-1].revision + 1
        return True

    def _violation(self, changes: Sequence[Change]) -> Broken | None:
        expected = self.expected()
        begin = f"{self.name} expects {_describe(expected[:2]) or 'nothing'} next, but"
        text = f"{begin} receives {_describe(changes)}"
        if not all(map(self.wants, changes)):
            return Broken(ITS_KEYS, text)
        if changes[0].revision < self.next or len(set(changes)) < len(changes):
            return Broken(NO_DOUBLE, text)
        if list(changes) != sorted(changes, key=lambda change: change.revision):
            return Broken(IN_ORDER, text)
        if list(changes) == expected[: len(changes)]:
            rest = expected[len(changes) :]
            cut = rest and rest[0].revision == changes[-1].revision
            return Broken(WHOLE, f"{text} without {_describe(rest[:1])}") if cut else None
        return Broken(NO_GAP, text)


def _describe(changes: Sequence[Change]) -> str:
    return " ".join(f"{key}@{revision}" for revision, key in changes)


class HubStage:
    """Test harness with a store, the student's hub and its clients."""

    def __init__(self, code: type[HubWithoutRules]) -> None:
        self.lines: list[str] = []
        self.violation: Broken | None = None
        self.all: list[Change] = []
        self.revision = 0
        self.clients: dict[str, Client] = {}
        self._hub = code()

    def do(self, command: str) -> None:
        """Run one command.

        ``put a1 b1`` is one transaction. ``w1 watches a from 3`` starts a watcher. ``w1 reads`` empties its
        buffer. ``w1 resumes`` continues after a broken connection or a full buffer. ``compact 4`` discards
        the history before revision 4.
        """
        self.lines.clear()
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
                self.clients[name].free_slots = BUFFER_BATCHES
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
        client.is_live = True
        is_compacted = client.next < self._hub.oldest
        try:
            self._hub.resume(client, client.next)
        except Compacted as error:
            if not is_compacted:
                text = (
                    f"{client.name} got Compacted for revision {client.next}, which is still in the history"
                )
                raise Broken(IS_ERROR, text) from error
            self.lines.append(f"{client.name} gets Compacted for revision {client.next}")
            client.is_live, client.next = False, self.revision + 1  # it reads all keys again
        else:
            if is_compacted:
                self.violation = Broken(
                    IS_ERROR, f"{client.name} requested a compacted revision and got no error"
                )

    def _verify(self) -> None:
        """Raise a stored violation, or report a change that a live watcher did not receive."""
        if self.violation is not None:
            raise self.violation
        for client in self.clients.values():
            if client.is_live and (expected := client.expected()):
                raise Broken(NO_GAP, f"{client.name} does not receive {_describe(expected[:2])}")

    def status(self) -> list[str]:
        """See ``Stage``."""
        return [f"{one.name} waits for revision {one.next}" for one in self.clients.values()]


class WatchCheck(ScriptCheck):
    """The check for a class ``MyHub``."""

    def __init__(self, cases: Path) -> None:
        super().__init__("MyHub", HubWithoutRules, ("publish", "resume"), Hub, cases, seeds=60)

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> HubStage:
        """See ``ScriptCheck``."""
        return HubStage(code)

    def begin(self, seed: int) -> str:
        """See ``ScriptCheck``."""
        return "hub"

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        """See ``ScriptCheck``."""
        assert isinstance(stage, HubStage), "see stage()"
        for _ in range(60):
            yield self._draw_one(rng, stage)

    def _draw_one(self, rng: Random, stage: HubStage) -> str:
        names = [*stage.clients]
        kind = rng.randrange(10)
        if kind < 4:
            return "put " + " ".join(rng.sample(("a1", "a2", "b1"), rng.choice((1, 1, 2, 3))))
        if not names or (kind == 4 and len(names) < 3):
            prefix = rng.choice(("a", "b", "all"))
            return f"w{len(names) + 1} watches {prefix} from {rng.randrange(1, stage.revision + 4)}"
        if kind == 5:
            return f"compact {rng.randrange(stage.revision + 1)}"
        return f"{rng.choice(names)} {'reads' if kind < 8 else 'resumes'}"
