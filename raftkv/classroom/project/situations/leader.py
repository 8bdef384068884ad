"""Stage 10: a node leads."""

from contextlib import suppress
from math import inf

from raftkv.classroom.project.peers import PATIENCE_SECONDS, SILENT, Interrupted, Peers, Suspected
from raftkv.classroom.project.situations import Situation, leader_orders, situation
from raftkv.classroom.project.situations.steps import (
    FIGURE_7_FOLLOWERS,
    FIGURE_7_LEADER,
    check_term,
    lead,
    measure_timeout,
    replicated,
)
from raftkv.lab.chaos.systems.maelstrom.protocol import Body
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    Append,
    Log,
    Place,
    Reply,
    Sent,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule

LONG_LOG = 110
"""Entries in a log that is longer than the usual limits on a batch."""

SITUATIONS: list[Situation] = []


@situation(SITUATIONS, Rule.HEARTBEATS)
async def _heartbeats(peers: Peers) -> None:
    """n1 is elected. It gets no requests, and its followers answer at once."""
    timeout = await measure_timeout(peers)
    term = await peers.elect()
    seconds = 2.5 * timeout  # longer than any election timeout
    if await peers.wait(lambda: peers.term > term, seconds):
        raise Suspected(Rule.HEARTBEATS, f"{peers.name} left term {term} while it led", check="progress")
    fewest = min(peers.appends[peer] for peer in peers.others)
    if fewest <= 2:  # less than one per election timeout
        text = f"{peers.name} sent a follower {fewest} append_entries in {seconds:.2f} s"
        raise Suspected(
            Rule.HEARTBEATS, f"{text}; its election timeout is about {timeout:.2f} s", check="progress"
        )


@situation(SITUATIONS, Rule.HEARTBEATS)
async def _late_refusals(peers: Peers) -> None:
    """n1 is elected by a bare majority. Then the other peers refuse their votes."""
    term = await peers.elect()
    peers.send_late_ballots(term, ok=False)
    await peers.settle()
    if peers.term > term:
        text = f"{peers.name} gave up its leadership of term {term}, although it had won that election"
        raise Suspected(Rule.HEARTBEATS, text, check="progress")


SITUATIONS += leader_orders.situations()


@situation(SITUATIONS, Rule.BACK_UP, sizes=(7,))
async def _figure_7(peers: Peers) -> None:
    """n1 is the leader of Figure 7, and its followers have the logs (a) to (f)."""
    logs = [await peers.make_log(*terms) for terms in FIGURE_7_FOLLOWERS]
    await peers.load(await peers.make_log(*FIGURE_7_LEADER))
    await peers.elect(logs=logs)
    await peers.serve(peers.new_write(), Rule.BACK_UP)
    await replicated(peers, peers.others)


async def _requests_with_old_entries(peers: Peers, old_log: Log) -> list[Sent] | None:
    """Let the leader back up until it sends n2 and n3 a request that has only entries of ``old_log``.

    Return those requests unanswered, or as many as came in time. Return None if the leader always sends an
    entry of its own term too, which is just as safe.
    """
    deadline = peers.clock() + peers.program.timeout / 3
    followers = "n2", "n3"
    requests: dict[str, Sent] = {}
    while len(requests) < len(followers) and peers.clock() < deadline:
        for peer in followers:
            if peer in requests:
                continue
            request = await peers.held_for(peer)
            peers.held.remove(request)
            rpc = request.rpc
            assert isinstance(rpc, Append)
            if rpc.entries and rpc.end <= len(old_log):
                requests[peer] = request
                peers.logs[peer] = old_log[: rpc.previous.index]  # so that the peer will accept it
            elif rpc.entries and rpc.previous.index == 0:  # its whole log at once
                return None
            else:
                peers.answer(request)
    return list(requests.values())


@situation(SITUATIONS, Rule.COMMIT_OWN_TERM, "idle", "with a write")
async def _figure_8(peers: Peers, variant: str) -> None:
    """Figure 8: n1 leads, and a majority acknowledges many entries of an earlier term, but none of n1's."""
    old_terms = [2] * min(LONG_LOG, peers.batch)
    log = await peers.make_log(*old_terms)
    await peers.load(log)
    # n1 has a long log of term 2. Its followers have empty logs, and answer nothing yet.
    await peers.elect(reach=SILENT, logs=[()] * len(peers.others))
    with suppress(Interrupted):  # a leader may step down if nobody accepts its entries
        requests = await _requests_with_old_entries(peers, log)
        if requests is None:
            return
        if variant == "with a write":
            peers.call(peers.new_write())
            await peers.catch_up()
        for request in requests:
            peers.answer(request)
        # n2 and n3 acknowledge only the old entries. If n1 commits those, the check of its messages raises.
        peers.let(len(log), "n2", "n3")
        await peers.settle()


def _changing_nothing(key: int, value: int, missing: int) -> dict[str, Body]:
    """Return each kind of request that leaves a key with this value as it is, so a leader may not log it."""
    return {
        "a read": {"type": "read", "key": key},
        "a read of a missing key": {"type": "read", "key": missing},
        "a cas from another value": {"type": "cas", "key": key, "from": 1, "to": 2},
        "a cas of a missing key": {"type": "cas", "key": missing, "from": 1, "to": 2},
        "a cas to the same value": {"type": "cas", "key": key, "from": value, "to": value},
        "a write of the same value": {"type": "write", "key": key, "value": value},
    }


@situation(SITUATIONS, Rule.FRESH_READ, *_changing_nothing(key=0, value=0, missing=0).keys())
async def _request_when_cut_off(peers: Peers, variant: str) -> None:
    """n1 leads, and hears nothing for an election timeout. It gets one request, and then old replies."""
    timeout = await measure_timeout(peers)
    await lead(peers)
    write = next(call.request for call in peers.clients.calls.values() if call.request["type"] == "write")
    # The followers fall silent. Their replies to the requests that n1 sends now will come much later.
    peers.let(SILENT, *peers.others)
    await peers.wait(lambda: len(peers.held) >= len(peers.others), timeout)
    old_requests, term = list(peers.held), peers.term
    # Any lease has ended by then. After a longer wait, a leader with CheckQuorum would refuse every read.
    if await peers.wait(lambda: peers.term > term, timeout):
        return
    # n1 still leads. The old replies do not prove that, so it must not serve this request.
    requests = _changing_nothing(write["key"], write["value"], missing=peers.program.writes.new_key())
    call = peers.call(requests[variant])
    replies = [peers.handle(request) for request in old_requests]
    with suppress(Interrupted):
        await peers.catch_up()
        for reply in replies:
            peers.send(reply)
        await peers.settle()
    if call.is_served:
        text = (
            f"{peers.name} answered {variant}, but the peers had answered only requests that it sent more "
            f"than {timeout:.1f} s before that; another leader could be elected by now"
        )
        raise Broken(Rule.FRESH_READ, text, [*old_requests, *replies, *call.messages])


@situation(SITUATIONS, Rule.FRESH_READ, 0, 1)
async def _cas_when_elected(peers: Peers, variant: int) -> None:
    """n1 is elected with a write that it does not know to be committed. It gets a cas from that value."""
    term = peers.new_term()
    log = await peers.make_log(term, term)
    await peers.append("n4", term, log, commit=variant)  # n1 learns that none or one of the two is committed
    peers.note("n3 has these entries too; n4 commits them, answers their clients, and crashes")
    # The peers follow n1, but accept none of its own entries. Only n3 and n4 have the log.
    logs_of_peers = {"n2": (), "n3": log, "n4": log, "n5": ()}
    await peers.elect(reach=len(log), logs=list(logs_of_peers.values()))
    last_writes = peers.program.writes.of(log[-1])
    key, value = list(last_writes.items())[-1]
    call = peers.call({"type": "cas", "key": key, "from": value, "to": 1})
    with suppress(Interrupted):
        await peers.settle()
    if call.is_served:
        text = f"{peers.name} answered a cas from {value} before it had applied the write of that value"
        raise Broken(Rule.FRESH_READ, text, [*peers.played_requests(), *call.messages])


@situation(SITUATIONS, Rule.APPLY)
async def _rival_swaps(peers: Peers) -> None:
    """n1 leads. Two clients send a cas from the same value, before the followers acknowledge either."""
    await peers.elect()
    await peers.serve(peers.new_write())
    write = peers.call(peers.new_write())  # only once, because a second one could restore the value
    await peers.expect(lambda: write.reply, Rule.COMMIT, "answer a write")
    peers.let(len(peers.log), *peers.others)
    key, old = write.request["key"], write.request["value"]
    swaps = [peers.call({"type": "cas", "key": key, "from": old, "to": new}) for new in (1, 2)]
    await peers.settle()
    peers.let(inf, *peers.others)
    await peers.wait(lambda: all(call.reply for call in swaps), PATIENCE_SECONDS)
    if all(call.reply and call.reply["type"] == "cas_ok" for call in swaps):
        text = f"{peers.name} let both swap {old}. A cas must compare only when its entry is applied"
        raise Broken(Rule.APPLY, text, [message for call in (write, *swaps) for message in call.messages])


@situation(SITUATIONS, Rule.HIGHER_TERM, "reply", "append_entries", "request_vote")
async def _deposed(peers: Peers, variant: str) -> None:
    """n1 leads, and gets a message with a higher term."""
    await lead(peers)
    peers.let(SILENT, "n2")
    request = await peers.held_for("n2")
    term = peers.new_term()
    with peers.blaming(Rule.HIGHER_TERM, Rule.MAJORITY_VOTES, Rule.ELECTION_SAFETY), suppress(Interrupted):
        if variant == "reply":
            peers.send(peers.dialect.reply(request, Reply(term, ok=False)))
        elif variant == "append_entries":
            await peers.append("n2", term, peers.log, previous=len(peers.log))
        else:
            better_log_end = Place(term - 1, len(peers.log) + 1)
            await peers.vote("n2", better_log_end, term)
            if peers.term < term:  # a leader may disregard it (§6)
                return
        await check_term(peers, term)


@situation(SITUATIONS, Rule.CLIENT_REPLY, "replaces", "commits")
async def _pending_write(peers: Peers, variant: str) -> None:
    """n1 is deposed while a write is pending. The next leader replaces or commits it. Later n1 leads."""
    await lead(peers)
    index = await peers.propose()
    term = peers.new_term()
    kept = index - 1 if variant == "replaces" else index
    log = await peers.make_log(term, after=peers.log[:kept])
    # n1 cannot know the outcome yet. The second heartbeat gives it the time to answer its client too soon.
    # ``catch_up`` would not do: a follower may ignore that request (§6), and would time out during the wait.
    for _ in range(2):
        await peers.append("n2", term, log[: index - 1], previous=index - 1)
    await peers.append("n2", term, log, previous=index - 1, commit=len(log))
    await peers.elect()
    await peers.serve(peers.new_write())
    peers.clients.check_refusals()
