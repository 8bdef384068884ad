"""The check of the watch hub: clients that are slow, come back, and remember what they saw."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.claims import Claim
from raftkv.classroom.exercises.ex10_watch.hub import Change, Hub, HubWithoutRules
from raftkv.classroom.script import Broken, Stage
from raftkv.classroom.script_check import ScriptCheck
from raftkv.errors import Compacted
from raftkv.lab.rafttest.group import Impossible

ROOM = 2
"""How often a client can be told something before it has to read."""

SECTION = "watch"

NO_GAP = Claim("no_gap", SECTION, "A watcher is told every change of its keys, from where it asked to begin.")
NO_DOUBLE = Claim("no_double", SECTION, "A watcher is told no change twice, and none from before it asked.")
IN_ORDER = Claim("in_order", SECTION, "Changes are told in the order of their revisions.")
WHOLE = Claim("whole_revisions", SECTION, "The changes of one revision are told together.")
ITS_KEYS = Claim("only_its_keys", SECTION, "A watcher is told of the keys that it watches, and no others.")
IS_ERROR = Claim("compacted_is_an_error", SECTION, "Who asks for what was compacted is told so.")


class Client:
    """A watcher that knows what it has to be told next."""

    def __init__(self, bench: "Bench", name: str, prefix: str, revision: int) -> None:
        self._bench, self.name, self._prefix = bench, name, prefix
        self.next = revision
        self.room = ROOM
        self.listens = False  # and had room for all that it was told

    def wants(self, change: Change) -> bool:
        """See ``Watcher``."""
        return change.key.startswith(self._prefix)

    def due(self) -> list[Change]:
        """Return what it has to be told."""
        return [change for change in self._bench.all if change.revision >= self.next and self.wants(change)]

    def take(self, changes: Sequence[Change]) -> bool:
        """See ``Watcher``. What is wrong is noted, for the student's code to go on to its end."""
        if not changes:
            return True
        if not self.room:
            self.listens = False
            self._bench.lines.append(f"{self.name} has no room for {_told(changes)}")
            return False
        self.room -= 1
        self._bench.lines.append(f"{self.name} is told {_told(changes)}")
        self._bench.fault = self._bench.fault or self._fault(changes)
        self.next = changes[-1].revision + 1
        return True

    def _fault(self, changes: Sequence[Change]) -> Broken | None:
        due = self.due()
        begin = f"{self.name}, which is due {_told(due[:2]) or 'nothing'},"
        text = f"{begin} is told {_told(changes)}"
        if not all(map(self.wants, changes)):
            return Broken(ITS_KEYS, text)
        if changes[0].revision < self.next or len(set(changes)) < len(changes):
            return Broken(NO_DOUBLE, text)
        if list(changes) != sorted(changes, key=lambda change: change.revision):
            return Broken(IN_ORDER, text)
        if list(changes) == due[: len(changes)]:
            rest = due[len(changes) :]
            cut = rest and rest[0].revision == changes[-1].revision
            return Broken(WHOLE, f"{text} without {_told(rest[:1])}") if cut else None
        return Broken(NO_GAP, text)


def _told(changes: Sequence[Change]) -> str:
    return " ".join(f"{key}@{revision}" for revision, key in changes)


class Bench:
    """The stage: a store that changes, a hub, and its clients."""

    def __init__(self, code: type[HubWithoutRules]) -> None:
        self.lines: list[str] = []
        self.fault: Broken | None = None
        self.all: list[Change] = []
        self.revision = 0
        self.clients: dict[str, Client] = {}
        self._hub = code()

    def do(self, command: str) -> None:
        """Carry out a command.

        ``put a1 b1`` is one transaction; ``w1 watches a from 3``; ``w1 reads``, and has room again; ``w1
        resumes`` where it was, because its connection broke or it had no room; ``compact 4``.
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
                self.clients[name].room = ROOM
            case [name, "resumes"] if name in self.clients:
                self._resume(self.clients[name])
            case _:
                raise Impossible(command)
        self._look()

    def _put(self, keys: Sequence[str]) -> None:
        self.revision += 1
        changes = [Change(self.revision, key) for key in keys]
        self.all += changes
        self._hub.history += changes
        self._hub.publish(changes)

    def _resume(self, client: Client) -> None:
        client.listens = True
        is_gone = client.next < self._hub.oldest
        try:
            self._hub.resume(client, client.next)
        except Compacted as error:
            if not is_gone:
                text = f"{client.name} asked for revision {client.next}, and {self._hub.oldest} is the oldest"
                raise Broken(IS_ERROR, text) from error
            self.lines.append(f"{client.name} learns that revision {client.next} is compacted")
            client.listens, client.next = False, self.revision + 1  # it reads all keys anew
        else:
            if is_gone:
                self.fault = Broken(IS_ERROR, f"{client.name} is told nothing of it")

    def _look(self) -> None:
        """Raise what was found wrong, or what somebody who listens was not told."""
        if self.fault is not None:
            raise self.fault
        for client in self.clients.values():
            if client.listens and (due := client.due()):
                raise Broken(NO_GAP, f"{client.name} is not told {_told(due[:2])}")

    def status(self) -> list[str]:
        """See ``Stage``."""
        return [f"{one.name} waits for revision {one.next}" for one in self.clients.values()]


class WatchCheck(ScriptCheck):
    """Checks a class ``MyHub``."""

    def __init__(self, cases: Path) -> None:
        super().__init__("MyHub", HubWithoutRules, ("publish", "resume"), Hub, cases, seeds=60)

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> Bench:
        """See ``ScriptCheck``."""
        return Bench(code)

    def begin(self, seed: int) -> str:
        """See ``ScriptCheck``."""
        return "hub"

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        """See ``ScriptCheck``."""
        assert isinstance(stage, Bench), "see stage()"
        for _ in range(60):
            yield self._draw_one(rng, stage)

    def _draw_one(self, rng: Random, bench: Bench) -> str:
        names = [*bench.clients]
        kind = rng.randrange(10)
        if kind < 4:
            return "put " + " ".join(rng.sample(("a1", "a2", "b1"), rng.choice((1, 1, 2, 3))))
        if not names or (kind == 4 and len(names) < 3):
            prefix = rng.choice(("a", "b", "all"))
            return f"w{len(names) + 1} watches {prefix} from {rng.randrange(1, bench.revision + 4)}"
        if kind == 5:
            return f"compact {rng.randrange(bench.revision + 1)}"
        return f"{rng.choice(names)} {'reads' if kind < 8 else 'resumes'}"
