"""Exercise 14: a whole core. Run ``raftkv learn check 14`` to test it, ``raftkv learn hint 14`` for help."""

from raftkv.classroom.exercises.ex14_cluster import RaftWithoutRules
from raftkv.raft import NO_NODE, EntryKind, Role  # noqa: F401 (you will need these)
from raftkv.raft.messages import AppendEntries, AppendEntriesReply, RequestVote, RequestVoteReply


class MyRaft(RaftWithoutRules):
    """Your Raft core (paper Figure 2, thesis Figure 3.1).

    State: ``node_id``, ``current_term``, ``voted_for``, ``log``, ``commit_index``, ``role``, ``leader``,
    ``peers`` (the other servers) and ``configuration.voters`` (all servers). A role is ``Role.FOLLOWER``,
    ``Role.CANDIDATE`` or ``Role.LEADER``. For nobody, write None or ``NO_NODE``. You may add attributes.

    Methods to call: ``send(message)``, ``restart_timer()`` (the election timer), ``take_role(role, leader)``,
    ``append(kind, data)`` (a leader's new entry), ``log.append(entry)`` (a received entry) and
    ``truncate_from(index)``. A message is sent only after all your changes are fsynced.

    Entry 1 holds the initial configuration, and has term 1 in every log that is not empty.
    The log starts at index 1, and each entry has an ``index`` and a ``term``::

        log.last_index, log.last_term    of the last entry
        log.durable_index                the last index that is on this server's disk
        log.term(index)                  0 for index 0, and None if there is no such entry
        log.slice(low, high)             a list of the entries that exist, including both ends

    Messages, with their fields in order::

        RequestVote(source, target, term, last_log_index, last_log_term)
        RequestVoteReply(source, target, term, granted)
        AppendEntries(source, target, term, prev_index, prev_term, entries, commit)
        AppendEntriesReply(source, target, term, success, index, hint_index=0, hint_term=0)
    """

    def become_follower(self, term: int, leader: int) -> None:
        """Convert to follower of ``leader``, which may be nobody.

        Called when a message has a higher term, before that message is handled.
        """
        raise NotImplementedError

    def campaign(self) -> None:
        """Start an election by sending ``RequestVote`` to all peers. Called on an election timeout.

        A server without peers gets no reply, and wins at once.
        """
        raise NotImplementedError

    def grant_vote(self, message: RequestVote) -> bool:
        """Return whether to vote for a candidate of this term. The base class sets votedFor and replies."""
        raise NotImplementedError

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        """Handle a ``RequestVote`` reply that has the current term."""
        raise NotImplementedError

    def become_leader(self) -> None:
        """Convert to leader, with ``self.take_role(Role.LEADER, self.node_id)``. Your code calls this.

        Initialize the dicts ``self.next_index`` and ``self.match_index`` for each peer. Also append a no-op
        entry, with ``self.append(EntryKind.NOOP, b"")``.
        """
        raise NotImplementedError

    def send_append(self, peer: int) -> None:
        """Send a peer an ``AppendEntries`` with up to 64 entries from its nextIndex, or none as a heartbeat.

        Called for each peer once per heartbeat interval, and when the leader has new entries.
        """
        raise NotImplementedError

    def on_append_entries(self, message: AppendEntries) -> None:
        """Run the consistency check, merge the entries, update commitIndex, and reply.

        The message's term may be older than currentTerm.
        """
        raise NotImplementedError

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        """Handle an ``AppendEntries`` reply that has the current term.

        It may be delayed or duplicated: ``match_index`` must never decrease, and ``next_index`` stays above
        it.
        """
        raise NotImplementedError

    def advance_commit(self) -> None:
        """Advance the leader's commitIndex. Also called when an fsync advances ``log.durable_index``."""
        raise NotImplementedError
