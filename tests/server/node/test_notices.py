"""Notices of a commit: they wait for company, but for nobody who waits for them."""

import asyncio
from contextlib import closing
from pathlib import Path

from raftkv.lab.sim.loop import SimLoop
from raftkv.raft import Entry, Message
from raftkv.raft.messages import AppendEntries, Heartbeat
from raftkv.schema.kv import PutRequest
from raftkv.server.node.notices import WAIT_SECONDS, Notices
from tests.server.node.loopback import LoopbackCluster

BEAT = Heartbeat(1, 2, 1, 0, 0)


def notice(peer: int, commit: int) -> AppendEntries:
    return AppendEntries(1, peer, 1, commit, 1, (), commit)


def entries(peer: int, commit: int) -> AppendEntries:
    return AppendEntries(1, peer, 1, commit, 1, (Entry(1, commit + 1, 0, b"x"),), commit)


class Line:
    """What was sent, by the call."""

    def __init__(self) -> None:
        self.sent: list[list[Message]] = []
        self.notices = Notices(asyncio.get_running_loop(), lambda messages: self.sent.append(list(messages)))


async def test_a_notice_gives_way_to_entries_that_follow_soon() -> None:
    line = Line()
    line.notices.send([notice(2, 5), notice(3, 5), BEAT])
    line.notices.send([entries(2, 5)])
    assert line.sent == [[BEAT], [entries(2, 5)]]
    while len(line.sent) < 3:
        await asyncio.sleep(0.001)
    assert line.sent[2:] == [[notice(3, 5)]]


def test_a_notice_waits_its_whole_time_after_one_that_gave_way() -> None:
    async def play() -> None:
        line = Line()
        line.notices.send([notice(2, 5)])
        await asyncio.sleep(0.6 * WAIT_SECONDS)
        line.notices.send([entries(2, 5)])
        line.notices.send([notice(2, 6)])
        await asyncio.sleep(0.6 * WAIT_SECONDS)
        assert line.sent == [[entries(2, 5)]]
        await asyncio.sleep(0.6 * WAIT_SECONDS)
        assert line.sent[1:] == [[notice(2, 6)]]

    with closing(SimLoop()) as loop:
        loop.run_until_complete(play())


async def test_the_newest_notice_is_sent() -> None:
    line = Line()
    line.notices.send([notice(2, 5)])
    line.notices.send([notice(2, 6)])
    while not line.sent:
        await asyncio.sleep(0.001)
    assert line.sent == [[notice(2, 6)]]


async def test_who_waits_for_a_commit_is_told_at_once_until_it_is_calm() -> None:
    line = Line()
    line.notices.hurry(2)
    line.notices.send([notice(2, 5), notice(3, 5)])
    assert line.sent == [[notice(2, 5)]]
    line.notices.calm()
    line.notices.send([notice(2, 6)])
    assert line.sent == [[notice(2, 5)]]
    line.notices.stop()
    await asyncio.sleep(0.01)
    assert line.sent == [[notice(2, 5)]], "nothing leaves a member that has stopped"


async def test_who_asks_for_an_index_to_read_at_is_told_what_waits_for_it() -> None:
    line = Line()
    line.notices.send([notice(2, 5), notice(3, 5)])
    line.notices.tell(2)
    line.notices.tell(4)
    assert line.sent == [[notice(2, 5)]]
    line.notices.stop()


async def test_proposals_that_come_one_after_the_other_are_written_together(tmp_path: Path) -> None:
    clients = 12

    async def put(node: object, turns: int) -> None:
        for _ in range(turns):
            await asyncio.sleep(0)
        await node.propose(PutRequest(key=b"%d" % turns))  # type: ignore[attr-defined]

    async with LoopbackCluster(tmp_path, size=1) as cluster:
        node = cluster.node(await cluster.leader())
        await put(node, 0)
        before = node.wal.counters.batches
        await asyncio.gather(*(put(node, turns) for turns in range(clients)))
        assert node.wal.counters.batches - before <= 3, "one alone does not wait, the others make a batch"
