"""Names what misled a node that counted a majority too early, as far as the played messages show it.

A suspicious reply before the failure shows nothing, since most situations have some. It is the cause only if
the failure needs it, although it should have changed nothing. So a cause holds only for the shortest order of
moves that fails on a new node.
"""

from collections.abc import Sequence

from raftkv.classroom.project.peers import Peers
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import APPENDED, VOTE, Append, Reply, Sent
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule


def with_cause(error: Broken, peers: Peers) -> Broken:
    """Add the likely cause to an election or a commit without a majority. Return other failures unchanged.

    The last message of the evidence must be the AppendEntries with which the node revealed the mistake.
    """
    offence = error.evidence[-1] if error.evidence else None
    if not isinstance(offence, Sent) or not isinstance(offence.rpc, Append):
        return error
    if error.rule is Rule.MAJORITY_VOTES:
        return _early_victory(error, offence.rpc.term, peers)
    if error.rule is Rule.COMMIT_MAJORITY:
        return _early_commit(error, offence, peers)
    return error


def _replies(transcript: Sequence[Sent | str], kind: str) -> list[tuple[Sent, Reply]]:
    """Return the grader's replies of one type to the node, each as the message and its parsed content."""
    return [
        (sent, sent.rpc)
        for sent in transcript
        if isinstance(sent, Sent)
        and sent.request
        and isinstance(sent.rpc, Reply)
        and sent.body["type"] == kind
    ]


def _early_victory(error: Broken, term: int, peers: Peers) -> Broken:
    """Add to a victory without a majority the reply that the node has wrongly counted as a vote."""
    replies = _replies(peers.transcript, VOTE)
    if old := [(ballot, reply) for ballot, reply in replies if reply.ok and reply.term < term]:
        sent, reply = old[-1]
        cause = f"The vote of {sent.src} was for term {reply.term}, and does not count in term {term}"
    elif repeated := [ballot for ballot, reply in replies if reply.ok and ballot.is_repeat]:
        cause = f"The vote of {repeated[-1].src} arrived more than once, and counts only once"
    elif refusals := [ballot for ballot, reply in replies if not reply.ok]:
        cause = f"The reply of {refusals[-1].src} was a refusal, and does not count"
    else:
        return Broken(error.rule, str(error))
    return Broken(error.rule, f"{error}. {cause}")


def _early_commit(error: Broken, offence: Sent, peers: Peers) -> Broken:
    """Add to a commit without a majority the replies that the node has wrongly counted.

    In the order of suspicion, these are replies of followers that lack the entry, acknowledgements from an
    earlier term, and repeated replies. ``offence`` is the AppendEntries that announced the commit.
    """
    assert offence.rpc is not None
    term, index = offence.rpc.term, error.index
    holders = peers.wire.holders(term, index)  # the followers that really acknowledged the entry
    recent = peers.transcript[peers.round_start :]
    replies = [sent for sent, _ in _replies(recent, APPENDED)]
    misleading = [sent for sent in replies if sent.src not in holders]
    highest_successes = peers.wire.holders(term, index=0)  # by follower
    if misleading and misleading[-1] is highest_successes.get(misleading[-1].src):
        return error  # that reply rightly raised a matchIndex, so the commit rule itself may be wrong
    of_earlier_terms = [
        sent
        for sent, reply in _replies(peers.transcript[: peers.round_start], APPENDED)
        if reply.ok and reply.term < term and sent.src not in holders and _end(sent) >= index
    ]
    repeats = [sent for sent in replies if sent.is_repeat]

    rule = Rule.MATCH_INDEX
    if misleading:
        cause, shown = _misleading_reply(misleading, term, peers), misleading
    elif of_earlier_terms:
        shown = of_earlier_terms[-1:]
        cause = f"{of_earlier_terms[-1].src} acknowledged that index only in an earlier term"
    elif repeats:
        rule, shown = error.rule, repeats
        cause = f"The reply of {repeats[-1].src} arrived more than once, and counts only once"
    else:
        return error
    of_clients = [sent for sent in recent if isinstance(sent, Sent) and sent.rpc is None]
    evidence = [*of_clients, *(sent.request for sent in shown), *shown, *holders.values(), offence]
    return Broken(rule, f"{error}. {cause}", evidence, index=index)


def _misleading_reply(replies: Sequence[Sent], term: int, peers: Peers) -> str:
    """Describe the most suspicious of the replies from followers that lack the committed entry."""
    for sent in reversed(replies):
        if sent.rpc and sent.rpc.term < term:
            return f"The reply of {sent.src} answers a request of term {sent.rpc.term}, and says nothing now"
    successes = [one for one in replies if isinstance(one.rpc, Reply) and one.rpc.ok]
    if not successes:
        return f"The reply of {replies[-1].src} was a refusal, and does not raise its matchIndex"
    highest = max(successes, key=_end)
    text = f"The matchIndex of {highest.src} must be {peers.dialect.number(_end(highest))}"
    if any(one.is_repeat for one in successes):
        return f"{text}, also after its reply arrived more than once"
    return f"{text}, where the request that it answered ends, whatever was sent since"


def _end(reply: Sent) -> int:
    """Return the last index of the AppendEntries that a played reply answers."""
    assert reply.request is not None
    assert isinstance(reply.request.rpc, Append)
    return reply.request.rpc.end
