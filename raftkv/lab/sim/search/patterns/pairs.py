"""Generates pairs: it holds a member in a state, and brings about events while it is there.

Each state and each event has a recipe. Any two combine, unless one needs a leader and the other a follower.
A recipe is a list of script lines, with times from its own beginning and these placeholders:

- ``{it}`` is the member, and ``{other}`` and ``{third}`` are two more. ``{leader}`` is one of the first two.
- ``{new}`` and ``{newer}`` are members that do not exist yet. ``{victim}`` may be wiped.
- ``{hold}`` is the number of seconds for which a state must last, and ``{crash}`` a kind of crash.
- ``{calls}`` is a small number of disk calls, and ``{damage}`` a kind of damage to a file.

The faults of an event become triggers on the state, so they wait until the member has really entered it.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import cycle
from random import Random
from typing import NamedTuple

from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.faults.driver import WHEN
from raftkv.lab.sim.faults.trigger_events import PAIRED_EVENTS
from raftkv.lab.sim.scenario import FORMAT, Fault, Operation, Scenario, client_number, parse_scenario

FIRST_CLIENT = 300

FIRST_NEWCOMER = 20
"""The number of the first member that a recipe adds, above those that the other patterns add."""

SETTLE_SECONDS = 0.2
"""Time for a leadership transfer, or for a member to enter a state."""

PAUSE_SECONDS = 0.4
"""Time between two episodes. It is twice as long after one of ``AFTERMATHS``."""

QUICK_EVENTS = ("compacted", "voted")
"""Events that take little time and end few states, so that an episode can have them besides its own."""

LAST_EVENTS = ("old-message", "stopped")
"""Events that come last in an episode, because they may end its state.

Releasing old messages also releases those that were held to keep the member in the state.
"""

LAST_AFTERMATH_SHARE = 0.3
"""The fraction of aimed seeds that end with ``LAST_AFTERMATH``."""

AFTERMATH_SHARE = 0.7
"""The fraction of episodes that one of ``AFTERMATHS`` follows."""

LEADER_SHARE = 0.4
"""The fraction of episodes whose member leads, where neither the state nor an event decides that."""

QUICK_BEFORE_SHARE, QUICK_AFTER_SHARE = 0.6, 0.3
"""The fractions of episodes that have the quick events before their own events, and after them."""

CRASHES = ("nothing", "all", "prefix", "torn", "sectors", "kill")


class Recipe(NamedTuple):
    """The lines that bring about a state or an event, which takes about ``seconds``.

    Where a line has alternatives, separated by ``|``, one is drawn. ``needs_lead`` says whether the member
    must be the leader, or must not; None allows both. ``options`` are those that the scenario needs.
    """

    lines: Sequence[str]
    seconds: float = 0.0
    needs_lead: bool | None = None
    options: Sequence[tuple[str, str]] = ()
    recovery_seconds: float = 0.0
    """The time that a member needs to leave the state once its cause has ended."""
    prevents: Sequence[str] = ()
    """The events that cannot meet a member while these lines hold it in the state."""
    weight: int = 1
    """How often ordinary seeds choose the state. One that can end in many ways needs more runs."""
    at_leader: Recipe | None = None
    """The recipe to use instead if the member leads."""

    def for_role(self, *, leads: bool) -> Recipe:
        """Return the variant of this recipe for a member that ``leads`` or not."""
        return self.at_leader if leads and self.at_leader else self

    def allows(self, *, leads: bool | None) -> bool:
        """Return whether this recipe works at a member that ``leads`` or not. None leaves that open."""
        return leads is None or self.needs_lead in (None, leads)


_APPLIED_EVENTS = ("history-compacted", "users-changed")
"""The events for which a member must apply a new entry."""

_LARGE_TXN = "txn " + " ".join(f"success{{{{ request_put{{{{ key=b{one} }}}} }}}}" for one in range(8))
_STALL = ["at 0 stall-apply {it} for {hold}", "at 0.01 c1 via {it} " + _LARGE_TXN]
_LARGE_PUTS = [f"at 0.01 c{one} via {{leader}} put key=b value=v{one}*400" for one in range(1, 9)]
_SMALL_PUTS = [f"at {one / 50} c{one} via {{leader}} put key=b value=v{one}*40" for one in range(1, 15)]
_COMPACTION_BY_OTHERS = [
    *(f"at {at} c1 via {{other}} put key=b value=missed{at}" for at in (0.05, 0.1, 0.15, 0.2)),
    "at 0.25 snapshot {other}",
    "at 0.25 snapshot {third}",
]
_LEFT_BEHIND = [
    "at 0 isolate {it} both for 0.4",
    "at 0.02 transfer {other} | at 0.02 transfer {third}",  # the leader stays, or changes
    *_COMPACTION_BY_OTHERS,
]
_LEADER_LEFT_BEHIND = [
    "at 0 isolate {it} both for 1.4",
    *(f"at 0.1 c{one} via {{it}} put key=b value=lost{one}" for one in range(2, 14)),
    *(f"at {at} c1 via {{other}} put key=b value=missed{at}" for at in (1.1, 1.15)),
    "at 1.25 snapshot {other}",
    "at 1.25 snapshot {third}",
]
_AT_THE_SENDER = (
    "at 0.4 when offered on {it} within 1 damage peer snapshot {damage}",
    "at 0.4 when offered on {it} within 1 io-error peer read snapshot 0 eio",
    "at 0.6 snapshot leader",
    "at 0.6 transfer follower",
    "at 0.6 c1 via {other} put key=b value=newer",
)

STATE_RECIPES = {
    "founding": Recipe(["at 0 pause {third} for {hold} | at 0 slow-disk {it} 20 for {hold}"], weight=0),
    "half-applied": Recipe(_STALL, 0.1, prevents=_APPLIED_EVENTS),
    "record-unapplied": Recipe(
        [
            "at 0 stall-apply {it} for {hold} | at 0 hold {leader}>{third} append for {hold}",
            "at 0 hold {it}>* append append-reply for {hold} | at 0 stall-apply {it} for {hold}",
            _STALL[1],
            "at 0.05 add {new} voter | at 0.05 add {new}",
        ],
        0.1,
        prevents=["installing"],
    ),
    "open-seat": Recipe(
        [
            "at 0 add {new} voter",
            "at 0 hold *>{new} append snapshot-offer for {hold} | at 0 hold {new}>* append-reply for {hold}",
        ]
    ),
    "snapshot-in-transit": Recipe(
        [
            *_LEFT_BEHIND,
            "at 0 hold *>{it} chunk-reply for {hold} | at 0.4 slow-disk {it} 50 for {hold}",
            "at {hold} release *>{it} chunk-reply",
            " | ".join(_AT_THE_SENDER),
        ],
        0.5,
        needs_lead=False,
        weight=6,
        prevents=["installing"],
    ),
    "at-barrier": Recipe(
        [
            "at 0 hold *>{it} read-index-reply heartbeat-reply for {hold}",
            "at 0.01 c1 via {it} range key=b as=ann",
            "at 0.01 c2 via {it} range key=a range_end=z revision=@ timeout=300ms",
            "at 0.01 c3 via {it} renew 1 2 as=bob",
            "at {hold} release *>{it}",
        ]
    ),
    "unsynced": Recipe(["at 0 hung-disk {it} for {hold}", *_LARGE_PUTS[:2]], prevents=["elected"]),
    "out-of-space": Recipe(
        ["at 0 io-error {it} create segment-draft 0 enospc for {hold}", *_SMALL_PUTS],
        0.3,
        options=[("segment-bytes", "1024")],
        recovery_seconds=0.7,
        prevents=["elected", *_APPLIED_EVENTS],
    ),
    "dumping": Recipe(
        ["at 0 slow-disk {it} 50 for {hold}", "at 0 snapshot {it}", "at 0.5 snapshot {it}"],
        options=[("snapshot-write-bytes", "200"), ("snapshot-sync-bytes", "200")],
        prevents=["compacted"],
    ),
    "uncommitted": Recipe(
        ["at 0 hold {it}>* append for {hold}", "at 0 hold *>{other} proposal for {hold}", *_LARGE_PUTS],
        needs_lead=True,
        options=[("segment-bytes", "2048"), ("kept-snapshots", "1"), ("snapshot-count", "100000")],
        weight=4,
    ),
    "handing-over": Recipe(
        [
            "at 0 c1 via {it} hold 1 0",
            "at 0 hold {it}>{third} timeout-now for {hold}",
            *(f"at {at} transfer {{third}}" for at in (0.9, 1.2, 1.5)),
        ],
        0.9,
        needs_lead=True,
        prevents=["truncated", "installing", *_APPLIED_EVENTS],
    ),
    "expiry-pending": Recipe(
        [
            "at 0 c1 via {it} grant ID=3 TTL=1",
            "at 0 c1 via {it} put key=c lease=3",
            "at 0.9 hold {it}>* append for 1.2",
            "at 1.6 c1 via {it} renew 1 3 2",
            "at 1.6 c2 via {other} renew 3 1",
        ],
        1.4,
        needs_lead=True,
        prevents=["installing", *_APPLIED_EVENTS],
    ),
    "candidate": Recipe(
        ["at 0 hold *>{it} vote-reply for {hold}", "at 0 transfer {it}", "at {hold} release *>{it}"],
        needs_lead=False,
        prevents=["installing", *_APPLIED_EVENTS],
    ),
}

EVENT_RECIPES = {
    "stopped": Recipe(["at 0 restart {it} {crash} for 0.05 | at 0 shutdown {it}"]),
    "paused": Recipe(["at 0 pause {it} for 0.3 | at 0 pause {it} for 1.2"], 0.4),
    "elected": Recipe(["at 0 transfer {it}"], 0.2, needs_lead=False),
    "deposed": Recipe(["at 0 transfer {other} | at 0 isolate {it} both for 1.2"], 0.8, needs_lead=True),
    "following": Recipe(["at 0 restart leader {crash} for 0.4"], 0.5, needs_lead=False),
    "voted": Recipe(["at 0 transfer {third}", "at 0.15 transfer {leader}"], 0.3),
    "truncated": Recipe(
        ["at 0 isolate {it} both for 1.2", "at 0.1 c1 via {it} put key=b"], 1.3, needs_lead=True
    ),
    "compacted": Recipe(["at 0 snapshot {it}", "at 0.05 snapshot {other}"], 0.15),
    "installing": Recipe(_LEFT_BEHIND, 1.2, at_leader=Recipe(_LEADER_LEFT_BEHIND, 1.6)),
    "old-message": Recipe(["at 0 release *>{it} | at 0 release *>{it} 30%"], 0.05),
    "history-compacted": Recipe(
        ["at 0.05 c1 via {other} delete key=b range_end=c", "at 0.05 c1 via {other} compact revision=@"], 0.15
    ),
    "users-changed": Recipe(
        [
            "at 0.05 c1 via {other} role-delete role=r2"
            " | at 0.05 c1 via {other} user-password name=ann password=p1",
            "at 0.05 c1 via {other} put key=b value=secret",
        ],
        0.15,
    ),
    "change-committed": Recipe(
        ["at 0 add {newer} | at 0 add {newer} voter", "at 0.2 promote {newer}", "at 0.35 remove {newer}"], 0.4
    ),
    "disk-replaced": Recipe(
        [
            "at 0.1 restart {victim} kill for 0.05",
            "at 0.11 wipe {victim}",
            "at 0.2 restart leader kill for 1",
        ],
        0.8,
    ),
}

_AT_A_DISK_CALL = "at 0 when writing on {it} within 1 skip {calls}"
EXITS = (
    [_AT_A_DISK_CALL + " snapshot {it}"],
    [_AT_A_DISK_CALL + " restart {it} {crash} for 0.05"],
    [_AT_A_DISK_CALL + " hung-disk {it} for 0.3", _AT_A_DISK_CALL + " transfer {third}"],
    ["at 0 transfer {other}", "at 0 hold *>{it} append for 0.5", *_COMPACTION_BY_OTHERS],
)
"""Faults that may meet a member while it leaves a state, and finishes the work that was held up."""

EXIT_SHARE = 0.25
"""The fraction of episodes that have each of these."""

_RESTARTS = [
    "at 0.2 snapshot {it}",
    "at 0.35 restart {it} {crash} for 0.02",
    "at 0.55 snapshot {it}",
    "at 0.7 restart {it} {crash} for 0.02",
]
_ROLLBACK = [
    "at 0.3 copy-disk {third}",
    "at 0.35 c1 via {third} put key=b value=lost",
    "at 0.55 restart {third} kill for 0.05",
    "at 0.56 rollback {third}",
]
AFTERMATHS = (_RESTARTS, _RESTARTS, _ROLLBACK, ["at 0.2 transfer {it}"])
"""Faults that may follow a state, so that damage which it has left in memory or on disk comes to light."""

LAST_AFTERMATH = [
    "at 0 snapshot {it}",
    "at 0.2 restart {it} all for 0.05",
    "at 0.21 rot {it} snapshot | at 0.21 rot {it} wal",
]
"""Corruption, which may cost the member, and so ends some runs."""


def events_in(state: str) -> list[str]:
    """Return the events whose recipes combine with that of a state."""
    leads = STATE_RECIPES[state].needs_lead
    return [event for event in PAIRED_EVENTS if EVENT_RECIPES[event].allows(leads=leads)]


def reachable_in(state: str) -> list[str]:
    """Return the events that can meet a member before its state ends. The others only follow the state."""
    return [event for event in events_in(state) if event not in STATE_RECIPES[state].prevents]


def short_retention(random: Random) -> dict[str, str]:
    """Return options that retain almost no log after a snapshot, so that a short lag requires an install.

    In half of the runs, a leader does not retain more for a follower that is fetching a snapshot either.
    """
    options = {"tail-entries": "1"}
    if random.random() < 0.5:
        options["installing-tail-bytes"] = "1"
    return options


def draw_state(random: Random) -> str:
    """Return the state for the episodes of an ordinary seed."""
    return random.choices(list(STATE_RECIPES), [recipe.weight for recipe in STATE_RECIPES.values()])[0]


def with_pairs(scenario: Scenario, state: str, wanted: Sequence[str] = ()) -> Scenario:
    """Fill the safety phase with episodes, each of which holds a member in ``state`` while events meet it.

    Each episode has the next of the ``wanted`` events, a random one of them, and perhaps any other. Without
    ``wanted``, all possible events take turns. The first episode is about the cluster's founding instead.
    """
    random = Random(f"{scenario.seed}:pairs")
    episodes = _Episodes(scenario, random)
    episodes.play(0.0, [f"at 0 duplicate *>* for {scenario.safety_end}"])  # copies to release later
    possible = events_in(state)
    aims = [event for event in wanted if event in possible] or possible
    aims_in_turn = cycle(random.sample(aims, len(aims)))
    at = episodes.add(0.0, "founding", [random.choice(PAIRED_EVENTS)]) + 0.3
    while at < scenario.safety_end - 1:
        episode_events = [next(aims_in_turn), random.choice(aims)]
        episode_events += random.sample(possible, random.randint(0, 1))
        at = episodes.add(at, state, episode_events)
    # Sometimes end by corrupting the member's disk. Seeds without ``wanted`` choose their own victims.
    if random.random() < LAST_AFTERMATH_SHARE and wanted:
        episodes.play(scenario.safety_end - 0.5, LAST_AFTERMATH)
    options = {**short_retention(random), "election-timeout": "500", **dict(STATE_RECIPES[state].options)}
    faults = [fault for fault in episodes.faults if fault.at < scenario.safety_end]
    operations = episodes.operations if scenario.workload in API_WORKLOADS else []
    return replace(
        scenario,
        options={**scenario.options, **options},
        faults=tuple(sorted([*scenario.faults, *faults], key=lambda fault: fault.at)),
        operations=tuple(sorted([*scenario.operations, *operations], key=lambda operation: operation.at)),
    )


class _Episodes:
    """Collects the faults and the operations of one scenario's episodes."""

    def __init__(self, scenario: Scenario, random: Random) -> None:
        self.faults: list[Fault] = []
        self.operations: list[Operation] = []
        self._scenario = scenario
        self._random = random
        self._placeholders: dict[str, object] = {}
        self._newcomer = FIRST_NEWCOMER  # the number of the next member to add
        self._clients = FIRST_CLIENT  # added to a recipe's client numbers, to make them new

    def add(self, at: float, state: str, events: list[str]) -> float:
        """Add an episode that starts at ``at``, and return the time at which it ends.

        In an episode, one member is held in ``state`` while those of ``events`` that suit its role happen to
        it, one after another. A recipe has the script lines that bring about a state or an event.
        """
        recipe = STATE_RECIPES[state]
        adds_member = any("add {new}" in line for line in recipe.lines)
        is_early = at < 0.7 * self._scenario.safety_end
        if is_early and not adds_member:  # it would wipe an initial member, which later episodes need
            events = [event for event in events if event != "disk-replaced"]
        leads, events = self._role_and_events(recipe, events)
        event_recipes = [EVENT_RECIPES[event].for_role(leads=leads) for event in events]
        hold_seconds = recipe.seconds + sum(event.seconds for event in event_recipes)
        hold_seconds += self._random.choice((0.2, 0.2, 0.2, 1.5))  # a margin, sometimes a long one
        self._choose_placeholders(leads=leads, adds_member=adds_member, hold=hold_seconds)
        self.play(at, ["at 0 transfer {leader}"])  # give the member its role
        at += SETTLE_SECONDS
        self.play(at, recipe.lines)  # put it into the state
        delay = 0.0
        for event_recipe in event_recipes:
            self.play(at + recipe.seconds, event_recipe.lines, state, delay)
            delay += event_recipe.seconds
        self._add_exits(at + hold_seconds)
        at += hold_seconds + recipe.recovery_seconds
        if adds_member:
            self.play(at, ["at 0.3 remove {new}"])
        if self._random.random() < AFTERMATH_SHARE:  # faults such as restarts, which reveal hidden damage
            self.play(at, self._random.choice(AFTERMATHS))
            at += PAUSE_SECONDS
        return at + PAUSE_SECONDS

    def _add_exits(self, at: float) -> None:
        """Add a random subset of ``EXITS``: faults that strike a member as it leaves its state at ``at``."""
        for lines in EXITS:
            if self._random.random() < EXIT_SHARE:
                self._placeholders["calls"] = self._random.randrange(10)  # disk calls to skip before it
                self.play(at, lines)

    def _role_and_events(self, state: Recipe, events: list[str]) -> tuple[bool, list[str]]:
        """Return whether the member in ``state`` is to be the leader, and the events to bring about.

        Events that need the other role are dropped. The short ``QUICK_EVENTS`` are sometimes added before or
        after the rest. ``LAST_EVENTS`` are moved to the end, because they may end the state.
        """
        # Each need is True (it must lead), False (it must not), or None (either will do).
        needs = [state.needs_lead, *(EVENT_RECIPES[event].needs_lead for event in events)]
        leads_by_chance = self._random.random() < LEADER_SHARE
        leads = next((need for need in needs if need is not None), leads_by_chance)  # the first need wins
        allowed = [event for event in dict.fromkeys(events) if EVENT_RECIPES[event].allows(leads=leads)]
        if self._random.random() < QUICK_BEFORE_SHARE:
            allowed = [*QUICK_EVENTS, *allowed]
        if self._random.random() < QUICK_AFTER_SHARE:
            allowed = [*allowed, *QUICK_EVENTS]
        early = [event for event in allowed if event not in LAST_EVENTS]
        return leads, early + [event for event in LAST_EVENTS if event in allowed]

    def _choose_placeholders(self, *, leads: bool, adds_member: bool, hold: float) -> None:
        """Choose the values of the placeholders in the recipes' script lines, for one episode.

        "it" is the member that is held in a state for ``hold`` seconds. "new" and "newer" do not exist yet,
        and the disk of "victim" may be wiped.
        """
        member, other, third = self._random.sample(self._scenario.members, 3)
        new, newer = f"n{self._newcomer}", f"n{self._newcomer + 1}"
        self._newcomer += 2
        self._placeholders = {
            "it": member,
            "other": other,
            "third": third,
            "new": new,
            "newer": newer,
            "leader": member if leads else other,
            "victim": new if adds_member else third,
            "hold": round(hold, 3),
            "crash": self._random.choice(CRASHES),
            "damage": self._random.choice(("flip", "cut", "gone")),
        }

    def play(self, at: float, lines: Sequence[str], state: str = "", delay: float = 0.0) -> None:
        """Add the faults and operations of a recipe's lines, whose times count from ``at`` plus ``delay``.

        With ``state``, each fault becomes a trigger, and its time counts from the member's entry into the
        state plus ``delay``. Operations go to new clients, so that they do not queue behind earlier ones.
        """
        # Choose one of each line's alternatives, and then fill in the placeholders, such as {it}.
        text = "\n".join(self._random.choice(line.split(" | ")) for line in lines)
        script = parse_scenario(f"{FORMAT}\n{text.format_map(self._placeholders)}")
        for fault in script.faults:
            if state:
                member, after = self._placeholders["it"], delay + fault.at
                # For example: when unsynced on n2 within 0.7 after 0.100 pause n2
                trigger = f"{state} on {member} within 0.7 after {after:.3f}".split()
                words = (*trigger, fault.kind, *fault.words)
                self.faults.append(Fault(round(at, 3), WHEN, words, fault.seconds))
            else:
                self.faults.append(fault._replace(at=round(at + fault.at, 3)))
        for operation in script.operations:
            client = f"c{self._clients + client_number(operation.client)}"
            names_user = any(word.startswith("as=") for word in operation.words)
            words = operation.words if names_user else (*operation.words, "as=root")
            self.operations.append(
                Operation(round(at + delay + operation.at, 3), client, operation.via, words)
            )
        self._clients += len({operation.client for operation in script.operations})
