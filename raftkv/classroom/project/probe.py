"""Finds out whether a program uses the documented messages, and learns its ``Dialect``.

The probe watches three real nodes, and then tries its imitation on one. It takes only the easiest path, so
that a bug cannot pass for a dialect.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from raftkv.classroom.project.dialect import (
    APPEND,
    APPENDED,
    EMPTY,
    ENVELOPE,
    FIELDS,
    REQUEST_VOTE,
    VOTE,
    Append,
    Dialect,
    Entry,
    Place,
    Reply,
    RequestVote,
    Sent,
    end_of,
)
from raftkv.classroom.project.lateness import MAX_STALLED_SHARE
from raftkv.classroom.project.mint import Mint
from raftkv.classroom.project.peers import Peers, Program
from raftkv.classroom.project.rule_stage import Late, play
from raftkv.classroom.project.rules import Broken, NoVerdict, Rule
from raftkv.classroom.project.situations import Script, Situation
from raftkv.classroom.project.trial import FIRST_WORKER, Trial
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.report.run_dir import make_run_directory
from raftkv.lab.chaos.systems.maelstrom.clients import NodeClients
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import Body, Message, excerpt

WRITES = 12
"""The number of writes whose entries the grader later sends as a leader."""

IDLE_MESSAGES, MAX_WATCHED = 8, 5000


class Undocumented(RaftKvError):
    """The program does not use the documented messages. The text says how it differs."""


async def learn_dialect(program: Program, out: Path) -> bool:
    """Fill in ``program.dialect``, and return whether a cluster without faults works.

    Raises ``Undocumented`` or ``NoVerdict``. ``out`` gets the nodes' stderr.
    """
    make_run_directory(out)
    writes = program.writes.in_pairs(WRITES)
    seen, works = await _watch(program, writes, out)
    _check_form(seen, works=works)
    _learn(program.dialect, seen, writes, works=works)
    if not any(one.body.get("type") == APPENDED for one in seen):
        return works
    if works:
        await _choose_entries(program, out)
    # A refusal may have a hint at where the leader should retry. If the hints follow no pattern, the grader
    # copies the last sample. So an empty log is sampled last: its hint is never too high.
    refusals: list[Script] = [partial(_sample_refusals, lengths=lengths) for lengths in ((1, 4), (0, 0))]
    scripts = [*refusals, _sample_successes]
    if works:
        scripts.append(_lead)
    for script in scripts:
        outcome = await play(Situation((), "", script, 3), program, out / "logs" / "alone.log")
        error = outcome.error
        # These failures show a bug, which a stage will name, and not an unknown dialect.
        is_left_to_stages = script in refusals or (isinstance(error, Broken) and error.check == "safety")
        if isinstance(error, NoVerdict):
            raise error
        if error and works and not is_left_to_stages:
            raise Undocumented(
                f"it works with its own kind, but not when the grader plays its peers: {error}"
            )
    return works


async def _choose_entries(program: Program, out: Path) -> None:
    """Let the program make all entries itself, if it keeps its own but not the grader's changed copies."""
    if await _keeps_entries(program, out):
        return
    program.mint = Mint(program, out / "logs" / "second-node.log")
    if not await _keeps_entries(program, out):  # a bug, which a stage will name
        program.mint = None


async def _keeps_entries(program: Program, out: Path) -> bool:
    outcome = await play(Situation((), "", _restart_with_entries, 3), program, out / "logs" / "entries.log")
    if isinstance(outcome.error, Late):
        raise outcome.error
    return outcome.error is None


async def _restart_with_entries(peers: Peers) -> None:
    if peers.program.mint is None:
        await peers.make_log(6)  # uses up the first copy, so that the others get new indexes too
    await peers.load(log := await peers.make_log(7, 7, 7))
    await peers.append("n2", peers.new_term(), log, len(log))  # by now even a late save is done
    await peers.restart()
    await peers.append("n2", peers.new_term(), log, len(log))


async def _watch(program: Program, writes: Sequence[Body], out: Path) -> tuple[list[Sent], bool]:
    """Return the messages of a cluster without faults, and whether it served its clients."""
    network = MessageNetwork(
        program.command, 3, out, program.watchdog, seed=program.seed, timeout=program.timeout
    )
    trial = Trial(NodeClients(network, "lin-kv", program.seed), [], program.seed)
    seen: list[Sent] = []

    def tap(sender: str, message: Message) -> bool:
        sent = program.dialect.read(sender, message.dest, message.body)
        # The rule stages test a new n1, which must not find its own requests in the entries that it gets.
        # So n1 may not campaign, nor depose the leader with the terms that it reaches by trying.
        is_rival = isinstance(sent.rpc, RequestVote) or (isinstance(sent.rpc, Reply) and not sent.rpc.ok)
        is_dropped = sender == "n1" and is_rival and (seen[0] if seen else sent).rpc is not None
        if sender != message.dest and len(seen) < MAX_WATCHED and not (is_dropped and seen):
            seen.append(sent)
        return not is_dropped

    async def work() -> None:
        nodes = ["n2", "n3"]
        for worker, write in enumerate(writes, FIRST_WORKER):
            call = await trial.insist(write, nodes, worker)
            nodes.sort(key=lambda node: node != call.node)
            if not seen or seen[0].rpc is None:
                return
        await trial.insist({"type": "read", "key": writes[0]["key"]}, nodes)
        busy = len(seen)
        await trial.until(lambda: len(seen) >= busy + IDLE_MESSAGES, program.timeout)
        if len(idle := seen[busy:]) >= IDLE_MESSAGES and not any(one.rpc for one in idle):
            raise Undocumented(f"its idle leader sends {idle[0].words}, and not append_entries")
        await trial.until(lambda: any(isinstance(one.rpc, Append) for one in seen[busy:]))  # its last commit

    network.tap = tap
    try:
        await network.run(work())
    except ChaosViolation as error:
        if error.check == "progress" and program.lateness.stalled_share(program.timeout) > MAX_STALLED_SHARE:
            raise NoVerdict("the machine is too busy: the grader could not watch three nodes work") from None
        if not seen:
            raise Undocumented(f"it sent its peers nothing: {str(error).splitlines()[0]}") from None
        return seen, False
    return seen, True


def _check_form(seen: Sequence[Sent], *, works: bool) -> None:
    """Check the fields of each type. A cluster that does not work may never get to some of them."""
    if not seen:
        raise Undocumented("it sent its peers nothing")
    if seen[0].body.get("type") != REQUEST_VOTE:
        raise Undocumented(f"its first message to a peer is not request_vote, but {seen[0].words}")
    for kind, names in FIELDS.items():
        found = [one for one in seen if one.body.get("type") == kind]
        if not found and works:
            raise Undocumented(f"it sends no {kind}")
        if odd := [one for one in found if one.rpc is None]:
            raise Undocumented(f"a field has the wrong type in {odd[0].words}")
        # Go leaves out a field that is zero, as those of the log are at first.
        needed = [name for name in names if not name.startswith("last_log") and (works or name == "term")]
        for name in [*needed, "in_reply_to" if kind in (VOTE, APPENDED) else "msg_id"]:
            if found and not any(name in one.body for one in found):
                raise Undocumented(f'its {kind} has no "{name}"')
    appends = [one for one in seen if isinstance(one.rpc, Append)]
    if len({(one.src, one.dest, repr(one.body.get("msg_id"))) for one in appends}) < len(appends) / 2:
        raise Undocumented('its append_entries do not each have a new "msg_id"')
    kinds = {(one.src, repr(_flags(one))) for one in seen if one.body.get("type") == REQUEST_VOTE}
    if len(kinds) > len({src for src, _ in kinds}):
        raise Undocumented("it sends two kinds of request_vote, as PreVote does")


def _flags(request: Sent) -> list[tuple[str, object]]:
    extras = [
        (name, value) for name, value in request.body.items() if name not in ENVELOPE + FIELDS[REQUEST_VOTE]
    ]
    return [(name, value) for name, value in extras if isinstance(value, bool | str)]


def _learn(dialect: Dialect, seen: Sequence[Sent], writes: Sequence[Body], *, works: bool) -> None:
    """Learn the first index, the extra fields and the form of an entry."""
    requests = {
        (one.src, one.dest, repr(one.body.get("msg_id", 0))): one
        for one in seen
        if one.rpc and not isinstance(one.rpc, Reply)
    }
    replies = [one for one in seen if isinstance(one.rpc, Reply) and one.rpc.ok]
    pairs = [
        (requests[key], one)
        for one in replies
        if (key := (one.dest, one.src, repr(one.body.get("in_reply_to", 0)))) in requests
    ]
    appends = [
        one for one in [*(request for request, _ in pairs), *requests.values()] if one.body["type"] == APPEND
    ]
    dialect.empty_vote = _start(seen[0], "last_log")
    dialect.empty_log = _start(appends[0], "prev_log") if appends else dialect.empty_vote
    dialect.commit_shift = _commit_shift(seen) if works else 0
    entries: dict[int, Entry] = {}
    for sent in requests.values():
        dialect.learn_request(request := dialect.read(sent.src, sent.dest, sent.body))
        if isinstance(request.rpc, Append):
            entries |= dict(enumerate(request.rpc.entries, request.rpc.previous.index + 1))
    for sent, reply in pairs:
        request = dialect.read(sent.src, sent.dest, sent.body)
        dialect.learn_reply(request, reply, request.rpc.last if isinstance(request.rpc, Append) else EMPTY)
    _learn_entries(dialect, entries, writes, works=works)


def _commit_shift(seen: Sequence[Sent]) -> int:
    """Return 1 or -1 if leader_commit is that far from the end of a log that is all committed, or else 0.

    It must be so both in the first request, whose log is empty, and at the end, when the leader is idle.
    """
    appends = [one.rpc for one in seen if isinstance(one.rpc, Append)]
    commits = [one.body.get("leader_commit") or 0 for one in seen if isinstance(one.rpc, Append)]
    shift: int = max(commits) - max(one.end for one in appends)
    return shift if abs(shift) == 1 and shift == commits[0] - appends[0].previous.index else 0


def _learn_entries(
    dialect: Dialect, entries: dict[int, Entry], writes: Sequence[Body], *, works: bool
) -> None:
    """Keep the entry of each write. If the cluster made none, assume the form of the task's example."""
    if works and not all(one.term > 0 for one in entries.values()):
        raise Undocumented('its entries have no "term"')
    for write in writes:
        found = [one for one in entries.values() if [w for w in writes if one.holds(w["value"])] == [write]]
        dialect.writes += found[:1]
    if len(dialect.writes) < len(writes) // 2:
        if works:
            example = excerpt(repr(list(entries.values())[-1].fields).encode()) if entries else "nothing"
            raise Undocumented(f"its entries do not show the clients' keys and values; one is {example}")
        ops = [write | {"msg_id": 1, "client": f"c{write['value']}"} for write in writes]
        dialect.writes = [Entry(0, {"op": op}) for op in ops]
    elif len(entries) > 1:
        names = next(iter(entries.values())).fields.keys() - {"term"}
        dialect.index_fields = [
            name
            for name in sorted(names)
            if all(one.fields.get(name) == dialect.number(n) for n, one in entries.items())
        ]


def _start(first: Sent, name: str) -> Place:
    return Place(first.body.get(f"{name}_term") or 0, first.body.get(f"{name}_index") or 0)


async def _sample(peers: Peers, rpc: Append, last: Place) -> bool:
    """Return whether the node accepts a request, and if so learn from its reply."""
    request = peers.post("n2", rpc)
    await peers.expect(lambda: peers.reply_to(request), Rule.PREVIOUS_ENTRY, "answer append_entries")
    reply = peers.reply_to(request)
    assert reply is not None
    assert isinstance(reply.rpc, Reply)
    if reply.rpc.ok:
        peers.dialect.learn_reply(request, reply, last)
    return reply.rpc.ok


async def _sample_refusals(peers: Peers, lengths: Sequence[int]) -> None:
    """Learn how a node with logs of these lengths refuses entries that begin beyond its log."""
    log = await peers.make_log(2, 2, 3, 7, 7, 7, 8, 8, 8, 9, 9, 9)
    for length, (previous, end) in zip(lengths, ((5, 5), (9, 12)), strict=True):
        if length:
            await peers.load(log[:length])
        rpc = Append(peers.new_term(), end_of(log[:previous]), log[previous:end])
        request = peers.post("n2", rpc)
        await peers.wait(partial(peers.reply_to, request), peers.program.timeout / 3)
        if (reply := peers.reply_to(request)) and reply.rpc == Reply(rpc.term, ok=False):
            peers.dialect.learn_reply(request, reply, end_of(log[:length]))


async def _sample_successes(peers: Peers) -> None:
    log = await peers.make_log(1, 1, 1, 1, 1)
    first = Append(peers.new_term(), EMPTY, log)
    if not (await _sample(peers, first, first.last) or await _sample(peers, first, first.last)):
        raise ChaosViolation("progress", f"{peers.name} refused the first entries")
    with suppress(Broken):  # the reply to this shows whether a field is the last new entry or the last entry
        await _sample(peers, Append(peers.new_term(), end_of(log[:2])), first.last)
    request = peers.campaigns[await peers.campaign()]["n2"]
    if missing := [name for name in FIELDS[REQUEST_VOTE] if name not in request.body]:
        raise ChaosViolation("protocol", f'its request_vote has no "{missing[0]}"')
    # If the node does not read the field as it writes it, the voter rules will show that.
    assert isinstance(request.rpc, RequestVote)
    if abs(shift := request.rpc.last.index - len(log)) == 1:
        peers.dialect.vote_shift = shift


async def _lead(peers: Peers) -> None:
    await peers.elect(unanimous=True)
    await peers.serve(write := peers.new_write())
    await peers.serve({"type": "read", "key": write["key"]})
