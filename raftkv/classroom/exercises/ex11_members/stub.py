"""Exercise 11: membership. Run ``raftkv learn check 11`` to test it, ``raftkv learn hint 11`` for help."""

from raftkv.classroom.exercises.ex11_members import RaftWithoutMembers


class MyRaft(RaftWithoutMembers):
    """A Raft core that uses your rules for membership changes (paper §6, thesis §4.1 and §4.2.2).

    ``self.configurations`` holds the configurations in the log: ``.latest`` is the last one appended,
    ``.latest_index`` is the index of its entry, and ``.at(index)`` returns the one in effect at an index.
    Each configuration has ``.voters``.
    """

    def may_stand(self) -> bool:
        """Return whether this server may start an election.

        A new voter may; a learner or a removed server may not. But a server whose removal is not committed
        yet may be needed, because it can have the only copy of that entry.
        """
        raise NotImplementedError

    def may_change(self) -> bool:
        """Return whether this leader may append the next configuration change now.

        ``self.commit_index`` is commitIndex, ``self.log.term(index)`` returns the term of an entry, and
        ``self.current_term`` is currentTerm.
        """
        raise NotImplementedError

    def must_leave(self) -> bool:
        """Return whether this leader must step down because a configuration change removed it.

        This is called whenever commitIndex advances. ``self.node_id`` is this server's id.
        """
        raise NotImplementedError
