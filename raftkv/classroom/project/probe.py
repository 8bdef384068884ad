"""Finds out whether a program uses the documented messages, and learns its ``Dialect``.

The probe watches three real nodes, and then tries its imitation on one. It takes only the easiest path, so
that a bug cannot pass for a dialect.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from raftkv.classroom.project.entry_maker import EntryMaker
from raftkv.classroom.project.errors import NoVerdict
from raftkv.classroom.project.lateness import MAX_STALLED_SHARE
from raftkv.classroom.project.peers import Peers, Program
from raftkv.classroom.project.rule_stage import Late, play
from raftkv.classroom.project.situations import Script, Situation
from raftkv.classroom.project.trial import FIRST_WORKER, Trial
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.systems.maelstrom.clients import NodeClients
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import Body, Message, excerpt
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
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
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule
from raftkv.lab.outputs import make_result_directory

WRITES = 12
"""The number of writes whose entries the grader later sends as a leader."""

IDLE_MESSAGES, MAX_WATCHED = 8, 5000


class Undocumented(RaftKvError):
    """The program does not use the documented messages. The text says how it differs."""


async def learn_dialect(program: Program, out: Path) -> bool:
    """Fill in ``program.dialect``, and return whether a cluster without faults works.

    Raises ``Undocumented`` or ``NoVerdict``. ``out`` gets the nodes' stderr.
    """
    make_result_directory(out)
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
        outcome = await play(
            Situation(rules=(), text="", script=script, size=3), program, out / "logs" / "alone.log"
        )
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
    """Decide where the grader gets its log entries.

    By default it copies the program's entries and changes their term and index. If a node loses such copies
    in a restart, an ``EntryMaker`` has a second node make each entry instead.
    """
    if await _keeps_entries(program, out):
        return
    program.make_entries = EntryMaker(program, out / "logs" / "second-node.log")
    if not await _keeps_entries(program, out):  # a bug, which a stage will name
        program.make_entries = None


async def _keeps_entries(program: Program, out: Path) -> bool:
    """Return whether a node still has the grader's entries after a restart."""
    restart = Situation(rules=(), text="", script=_restart_with_entries, size=3)
    outcome = await play(restart, program, out / "logs" / "entries.log")
    if isinstance(outcome.error, Late):
        raise outcome.error
    return outcome.error is None


async def _restart_with_entries(peers: Peers) -> None:
    """Give the node entries and restart it. The last heartbeat raises ``Broken`` if it has lost them."""
    if peers.program.make_entries is None:  # the entries are copies of the program's own
        await peers.make_log(6)  # uses up the first copy, so that the others get new indexes too
    log = await peers.make_log(7, 7, 7)
    await peers.load(log)
    await peers.append("n2", peers.new_term(), log, previous=len(log))  # by now even a late save is done
    await peers.restart()
    await peers.append("n2", peers.new_term(), log, previous=len(log))


async def _watch(program: Program, writes: Sequence[Body], out: Path) -> tuple[list[Sent], bool]:
    """Return the messages of a cluster without faults, and whether it served its clients."""
    network = MessageNetwork(
        program.command, 3, out, program.watchdog, seed=program.seed, timeout=program.timeout
    )
    trial = Trial(NodeClients(network, "lin-kv", program.seed), program.seed)
    seen: list[Sent] = []

    def tap(sender: str, message: Message) -> bool:
        sent = program.dialect.read(sender, message.dest, message.body)
        # The rule stages test a new n1, which must not find its own requests in the entries that it gets.
        # So n1 may not campaign, nor depose the leader with the terms that it reaches by trying.
        is_rival = isinstance(sent.rpc, RequestVote) or (isinstance(sent.rpc, Reply) and not sent.rpc.ok)
        first = seen[0] if seen else sent
        is_dropped = sender == "n1" and is_rival and first.rpc is not None  # only if it uses our messages
        is_recorded = not seen or not is_dropped  # the very first message shows how an empty log is written
        if is_recorded and sender != message.dest and len(seen) < MAX_WATCHED:
            seen.append(sent)
        return not is_dropped

    async def work() -> None:
        """Make the writes and a read, and then wait for the idle leader's heartbeats."""
        nodes = ["n2", "n3"]
        for worker, write in enumerate(writes, FIRST_WORKER):
            call = await trial.insist(write, nodes, worker)
            nodes.sort(key=lambda node: node != call.node)  # next time, first ask the node that has answered
            if not seen or seen[0].rpc is None:  # it does not use the documented messages
                return
        await trial.insist({"type": "read", "key": writes[0]["key"]}, nodes)
        busy = len(seen)
        await trial.until(lambda: len(seen) >= busy + IDLE_MESSAGES, program.timeout)
        idle = seen[busy:]
        if len(idle) >= IDLE_MESSAGES and not any(one.rpc for one in idle):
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
        found = [sent for sent in seen if sent.body.get("type") == kind]
        if not found and works:
            raise Undocumented(f"it sends no {kind}")
        if unreadable := [sent for sent in found if sent.rpc is None]:
            raise Undocumented(f"a field has the wrong type in {unreadable[0].words}")
        # Go leaves out a field that is zero, as those of the log are at first.
        needed = [name for name in names if not name.startswith("last_log") and (works or name == "term")]
        needed.append("in_reply_to" if kind in (VOTE, APPENDED) else "msg_id")
        for name in needed:
            if found and not any(name in sent.body for sent in found):
                raise Undocumented(f'its {kind} has no "{name}"')
    appends = [sent for sent in seen if isinstance(sent.rpc, Append)]
    distinct_ids = {(sent.src, sent.dest, repr(sent.body.get("msg_id"))) for sent in appends}
    if len(distinct_ids) < len(appends) / 2:
        raise Undocumented('its append_entries do not each have a new "msg_id"')
    senders_and_flags = {
        (sent.src, repr(_flags(sent))) for sent in seen if sent.body.get("type") == REQUEST_VOTE
    }
    senders = {src for src, _ in senders_and_flags}
    if len(senders_and_flags) > len(senders):
        raise Undocumented("it sends two kinds of request_vote, as PreVote does")


def _flags(request: Sent) -> list[tuple[str, object]]:
    """Return a request_vote's undocumented booleans and strings, which could mark it as a pre-vote."""
    extras = [
        (name, value) for name, value in request.body.items() if name not in ENVELOPE + FIELDS[REQUEST_VOTE]
    ]
    return [(name, value) for name, value in extras if isinstance(value, bool | str)]


def _learn(dialect: Dialect, seen: Sequence[Sent], writes: Sequence[Body], *, works: bool) -> None:
    """Learn the first index, the extra fields and the form of an entry."""
    requests = {
        (sent.src, sent.dest, repr(sent.body.get("msg_id", 0))): sent
        for sent in seen
        if isinstance(sent.rpc, RequestVote | Append)
    }
    accepted: list[tuple[Sent, Sent]] = []  # requests with their positive replies
    for reply in seen:
        if isinstance(reply.rpc, Reply) and reply.rpc.ok:
            key = reply.dest, reply.src, repr(reply.body.get("in_reply_to", 0))
            if key in requests:
                accepted.append((requests[key], reply))

    # The first request of each type was about an empty log. An accepted AppendEntries is better evidence.
    accepted_first = [request for request, _ in accepted] + list(requests.values())
    appends = [request for request in accepted_first if request.body["type"] == APPEND]
    dialect.empty_vote = _start(seen[0], "last_log")
    dialect.empty_log = _start(appends[0], "prev_log") if appends else dialect.empty_vote
    dialect.commit_shift = _commit_shift(seen) if works else 0

    # Now that the first index is known, read the requests again.
    entries: dict[int, Entry] = {}
    for sent in requests.values():
        request = dialect.read(sent.src, sent.dest, sent.body)
        dialect.learn_request(request)
        if isinstance(request.rpc, Append):
            entries |= dict(enumerate(request.rpc.entries, request.rpc.previous.index + 1))
    for sent, reply in accepted:
        request = dialect.read(sent.src, sent.dest, sent.body)
        dialect.learn_reply(request, reply, request.rpc.last if isinstance(request.rpc, Append) else EMPTY)
    _learn_entries(dialect, entries, writes, works=works)


def _commit_shift(seen: Sequence[Sent]) -> int:
    """Return 1 or -1 if leader_commit is that far from the end of a log that is all committed, or else 0.

    It must be so both in the first request, whose log is empty, and at the end, when the leader is idle.
    """
    appends = [sent.rpc for sent in seen if isinstance(sent.rpc, Append)]
    commits = [sent.body.get("leader_commit") or 0 for sent in seen if isinstance(sent.rpc, Append)]
    shift_at_start = commits[0] - appends[0].previous.index
    shift_at_end: int = max(commits) - max(append.end for append in appends)
    return shift_at_end if shift_at_end == shift_at_start and abs(shift_at_end) == 1 else 0


def _learn_entries(
    dialect: Dialect, entries: dict[int, Entry], writes: Sequence[Body], *, works: bool
) -> None:
    """Keep the entry of each write. If the cluster made none, assume the form of the task's example."""
    if works and not all(entry.term > 0 for entry in entries.values()):
        raise Undocumented('its entries have no "term"')
    for write in writes:
        for entry in entries.values():
            held = [other for other in writes if entry.holds(other["value"])]
            if held == [write]:  # an entry with a batch of several writes is of no use
                dialect.writes.append(entry)
                break
    if len(dialect.writes) < len(writes) // 2:
        if works:
            example = excerpt(repr(list(entries.values())[-1].fields).encode()) if entries else "nothing"
            raise Undocumented(f"its entries do not show the clients' keys and values; one is {example}")
        ops = [write | {"msg_id": 1, "client": f"c{write['value']}"} for write in writes]
        dialect.writes = [Entry(term=0, fields={"op": op}) for op in ops]
    elif len(entries) > 1:  # find the fields in which every entry repeats its index
        names = next(iter(entries.values())).fields.keys() - {"term"}
        dialect.index_fields = [
            name
            for name in sorted(names)
            if all(entry.fields.get(name) == dialect.number(index) for index, entry in entries.items())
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
    """Learn how a node with logs of these lengths refuses entries that begin beyond its log.

    ``lengths`` has two: that of the node's log when it gets a heartbeat, and when it gets three entries.
    """
    log = await peers.make_log(2, 2, 3, 7, 7, 7, 8, 8, 8, 9, 9, 9)
    heartbeat, three_entries = (5, 5), (9, 12)  # the index before each request's entries, and their last
    for length, (previous, end) in zip(lengths, (heartbeat, three_entries), strict=True):
        if length:
            await peers.load(log[:length])
        rpc = Append(peers.new_term(), end_of(log[:previous]), log[previous:end])
        request = peers.post("n2", rpc)
        await peers.wait(partial(peers.reply_to, request), peers.program.timeout / 3)
        if (reply := peers.reply_to(request)) and reply.rpc == Reply(rpc.term, ok=False):
            peers.dialect.learn_reply(request, reply, end_of(log[:length]))


async def _sample_successes(peers: Peers) -> None:
    """Learn how a node acknowledges entries, and how its request_vote then names the end of its log."""
    log = await peers.make_log(1, 1, 1, 1, 1)
    first = Append(peers.new_term(), EMPTY, log)
    is_accepted = await _sample(peers, first, first.last)
    if not is_accepted:  # a node may refuse once, while it changes its role
        is_accepted = await _sample(peers, first, first.last)
    if not is_accepted:
        raise ChaosViolation("progress", f"{peers.name} refused the first entries")
    with suppress(Broken):  # the reply to this shows whether a field is the last new entry or the last entry
        await _sample(peers, Append(peers.new_term(), end_of(log[:2])), first.last)
    term = await peers.campaign()
    request = peers.campaigns[term]["n2"]
    if missing := [name for name in FIELDS[REQUEST_VOTE] if name not in request.body]:
        raise ChaosViolation("protocol", f'its request_vote has no "{missing[0]}"')
    # If the node does not read the field as it writes it, the voter rules will show that.
    assert isinstance(request.rpc, RequestVote)
    shift = request.rpc.last.index - len(log)
    if abs(shift) == 1:
        peers.dialect.vote_shift = shift


async def _lead(peers: Peers) -> None:
    await peers.elect(unanimous=True)
    write = peers.new_write()
    await peers.serve(write)
    await peers.serve({"type": "read", "key": write["key"]})
