"""Genuine log entries, for a program that verifies them, for example with a checksum.

For other programs the grader copies a few entries and changes their terms and indexes. Here it lets a second
node lead the wanted term on top of the wanted log, and keeps what that node sends. This costs an election
timeout for each term.
"""

import asyncio
import json
from collections import defaultdict
from pathlib import Path

from raftkv.classroom.project.errors import NoVerdict
from raftkv.classroom.project.peers import Interrupted, Peers, Program, Suspected, playing
from raftkv.lab.chaos.systems.maelstrom import node as process
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import Log
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule

MIN_ENTRIES = 8
"""Entries that are made at least, so that a situation which extends a log later needs no second leader."""

MAX_ATTEMPTS = 6


class EntryMaker:
    """Makes entries with the program itself, and remembers them. ``stderr`` gets the last maker's."""

    def __init__(self, program: Program, stderr: Path) -> None:
        self._program, self._stderr = program, stderr
        self._made: dict[str, Log] = {}
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)

    async def __call__(self, before: Log, term: int, number: int) -> Log:
        """Return at least ``number`` entries of a term that follow a log of earlier terms."""
        number = max(number, MIN_ENTRIES)
        key = json.dumps([len(before), before[-1:], term, number])
        async with self._locks[key]:
            if key not in self._made:
                self._made[key] = await self._make(before, term, number)
        return self._made[key]

    async def _make(self, before: Log, term: int, number: int) -> Log:
        """Make the entries with a new node. Try again if its election timer spoils the attempt."""
        for _ in range(MAX_ATTEMPTS):
            stderr = process.Log(self._stderr)
            try:
                async with playing(self._program, stderr, size=3) as peers:
                    return await _lead(peers, before, term, number)
            except (Interrupted, Suspected) as error:
                problem = str(error)
            except Broken as error:  # the program's fault all the same
                text = f"{error}. This was a second node, which made entries for the situation"
                raise Broken(error.rule, text, ["its messages are not shown"], error.check) from None
            finally:
                stderr.close()
        raise NoVerdict(f"the grader could not get entries of term {term} from a second node: {problem}")


async def _lead(peers: Peers, before: Log, term: int, number: int) -> Log:
    """Give a node the log ``before``, elect it in ``term``, and return its entries for new writes."""
    await peers.start("n2")  # the node under test is n1, which must not find its own requests in the entries
    if term > 1:
        for start in range(0, len(before) + 1, peers.batch):
            await peers.append("n3", term - 1, before[: start + peers.batch], start)
    if await peers.elect(above=term - 1) != term:
        raise Interrupted(f"{peers.name} went past term {term}")
    for write in peers.program.writes.in_pairs(number):
        await peers.serve(write)
    await peers.expect(lambda: len(peers.log) >= len(before) + number, Rule.REPLICATE, "send its entries")
    return peers.log[len(before) :]
