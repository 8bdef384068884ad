"""Reference model of the cluster's own records: its members, their storage ids, its level and request ids."""

from dataclasses import dataclass, field, replace

from raftkv.schema.cluster import Member
from raftkv.server.state import dedup
from raftkv.server.state.cluster_version import FIRST_LEVEL
from raftkv.server.state.commands import PublishMember, RaiseLevel, RecordStorage, RequestId
from raftkv.server.state.membership import (
    MemberChange,
    MemberChangeKind,
    MemberInfo,
    decode_context,
    level_in,
)

ClusterRecord = PublishMember | RaiseLevel | RecordStorage


@dataclass(frozen=True)
class ClusterModel:
    """The members and their storage ids, both by member id, and the feature level."""

    members: dict[int, MemberInfo] = field(default_factory=dict)
    storage_ids: dict[int, int] = field(default_factory=dict)
    level: int = FIRST_LEVEL

    def is_learner(self, member: int) -> bool:
        """Return whether a member was added as a learner, and has not been promoted."""
        return member in self.members and self.members[member].is_learner

    def listed(self) -> list[Member]:
        """Return the members as the API lists them."""
        return [
            Member(one.id, one.name, list(one.peer_urls), list(one.client_urls), one.is_learner)
            for one in sorted(self.members.values())
        ]

    def after_configuration(self, context: bytes) -> ClusterModel:
        """Return the records after a configuration entry."""
        change = decode_context(context)
        if not isinstance(change, MemberChange):  # the first entry, which lists the founding members
            return ClusterModel({member.id: member for member in change}, level=level_in(context))
        members, target = dict(self.members), change.member
        known = members.pop(target.id, target)  # every change but a removal puts it back
        if change.kind is MemberChangeKind.ADD:
            members[target.id] = target
        elif change.kind is MemberChangeKind.PROMOTE:
            members[target.id] = known._replace(is_learner=False)
        elif change.kind is MemberChangeKind.UPDATE:
            members[target.id] = known._replace(peer_urls=target.peer_urls)
        storage_ids = {
            member: storage_id for member, storage_id in self.storage_ids.items() if member in members
        }
        return ClusterModel(members, storage_ids, self.level)

    def after_record(self, record: ClusterRecord, term: int) -> ClusterModel:
        """Return the records after a command in an entry of ``term``."""
        match record:
            case PublishMember() if record.id in self.members:
                urls = tuple(record.client_urls)
                published = self.members[record.id]._replace(name=record.name, client_urls=urls)
                return replace(self, members=self.members | {record.id: published})
            case RecordStorage() if record.member not in self.storage_ids:
                return replace(self, storage_ids=self.storage_ids | {record.member: record.storage_id})
            case RaiseLevel() if record.term == term:
                return replace(self, level=max(self.level, record.level))
        return self


class RequestIds:
    """The ids of all executed requests. One that is too old for the server's table counts as a duplicate."""

    def __init__(self) -> None:
        self._indexes: dict[int, dict[int, dict[int, int]]] = {}  # by member, boot and sequence number
        self._highest: dict[tuple[int, int], int] = {}  # by member and boot

    def index_of(self, request: RequestId) -> int:
        """Return the index of the entry that executed a request, or 0."""
        return self._indexes.get(request.member, {}).get(request.boot, {}).get(request.sequence, 0)

    def admit(self, request: RequestId, index: int) -> bool:
        """Return whether the entry at ``index`` executes a request, and if so record that.

        A duplicate is not executed. A request id is a member, its *boot* (a count of its starts) and a
        number.
        """
        member, boot, sequence = request
        # The server remembers a member's last MAX_BOOTS boots, and of each the last WINDOW sequence numbers.
        boots = self._indexes.setdefault(member, {})
        later_boots = [other for other in boots if other > boot]
        highest = max(sequence, self._highest.get((member, boot), 0))
        is_too_old = len(later_boots) >= dedup.MAX_BOOTS or sequence <= highest - dedup.WINDOW
        if is_too_old or self.index_of(request):
            return False
        self._highest[member, boot] = highest
        boots.setdefault(boot, {})[sequence] = index
        return True

    def is_overtaken(self, request: RequestId, window: int, indexes: range) -> bool:
        """Return whether a request was never executed, and one of these entries moved the window past it."""
        executed = self._indexes.get(request.member, {}).get(request.boot, {})
        return request.sequence not in executed and any(
            sequence >= request.sequence + window and index in indexes for sequence, index in executed.items()
        )

    def remembered_at(self, index: int) -> dict[tuple[int, int], list[int]]:
        """Return the sequence numbers that the table of executed requests holds after entry ``index``.

        They are keyed by the proposing member and its *boot*, which counts that member's starts. The table
        keeps each member's last ``MAX_BOOTS`` boots, and of each the last ``WINDOW`` sequence numbers.
        """
        remembered = {}
        for member, boots in self._indexes.items():
            known_boots = sorted(boot for boot, executed in boots.items() if min(executed.values()) <= index)
            for boot in known_boots[-dedup.MAX_BOOTS :]:
                numbers = sorted(sequence for sequence, at in boots[boot].items() if at <= index)
                remembered[member, boot] = [
                    number for number in numbers if number > numbers[-1] - dedup.WINDOW
                ]
        return remembered
