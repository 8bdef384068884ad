"""Reference model of the member list, which judges each configuration entry without raftkv's own checks."""

from typing import NamedTuple

from raftkv import errors
from raftkv.raft import Entry, decode_configuration
from raftkv.server.state.membership import MemberChange, MemberChangeKind, MemberInfo, decode_context

Objections = dict[type[errors.RequestError], str]
"""The errors with which a change may be refused, each with the reason."""


class MemberList(NamedTuple):
    """The members at one index of the log: their peer URLs by id, the learners, and the removed ids."""

    urls: dict[int, tuple[str, ...]]
    learners: frozenset[int] = frozenset()
    removed: frozenset[int] = frozenset()

    @staticmethod
    def of(members: list[MemberInfo], removed: frozenset[int] = frozenset()) -> MemberList:
        """Return the model of a list of members."""
        learners = frozenset(member.id for member in members if member.is_learner)
        return MemberList({member.id: member.peer_urls for member in members}, learners, removed)

    def objections(self, kind: MemberChangeKind, target: MemberInfo, max_learners: int) -> Objections:
        """Return every reason to refuse a change; none if it is valid."""
        name = f"n{target.id}"
        is_known = target.id in self.urls
        is_added = kind is MemberChangeKind.ADD
        other_urls = {url for number, urls in self.urls.items() if number != target.id for url in urls}
        is_url_taken = not other_urls.isdisjoint(target.peer_urls)
        rules: list[tuple[bool, type[errors.RequestError], str]] = [
            (target.id in self.removed, errors.MemberNotFound, f"{name} was removed"),
            (is_added and is_known, errors.MemberExist, f"{name} is a member already"),
            (not is_added and not is_known, errors.MemberNotFound, f"{name} is not a member"),
            (
                kind is MemberChangeKind.PROMOTE and is_known and target.id not in self.learners,
                errors.MemberNotLearner,
                f"{name} is a voter already",
            ),
            (
                kind is MemberChangeKind.REMOVE and self.urls.keys() - self.learners == {target.id},
                errors.MemberNotEnoughStarted,
                f"{name} is the last voter",
            ),
            (
                kind in (MemberChangeKind.ADD, MemberChangeKind.UPDATE) and is_url_taken,
                errors.PeerURLExist,
                "another member has that peer URL",
            ),
            (
                is_added and target.is_learner and len(self.learners) >= max_learners,
                errors.TooManyLearners,
                f"the limit of {max_learners} learners is reached",
            ),
        ]
        return {error: reason for applies, error, reason in rules if applies}

    def after(self, kind: MemberChangeKind, target: MemberInfo) -> MemberList:
        """Return the list after a valid change."""
        urls, learners, removed = dict(self.urls), self.learners, self.removed
        match kind:
            case MemberChangeKind.ADD:
                urls[target.id] = target.peer_urls
                learners = learners | {target.id} if target.is_learner else learners - {target.id}
            case MemberChangeKind.UPDATE:
                urls[target.id] = target.peer_urls
            case MemberChangeKind.PROMOTE:
                learners -= {target.id}
            case MemberChangeKind.REMOVE:
                urls.pop(target.id, None)
                learners -= {target.id}
                removed |= {target.id}
        return MemberList(urls, learners, removed)


def change_in(entry: Entry) -> MemberChange | list[MemberInfo]:
    """Return the change in a configuration entry, or the whole member list if it is the bootstrap entry."""
    _, context = decode_configuration(entry.data)
    return decode_context(context)
